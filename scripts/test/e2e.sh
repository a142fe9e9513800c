#!/usr/bin/env bash
# Stage "e2e": the end-to-end lanes. Two CPUs suffice for two busy lanes and for "fence", which mostly waits.
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

# measure DESCRIPTION COMMAND...
measure() {
  local start
  start=$(date +%s%3N)
  "${@:2}"
  echo "figure  $1: $(($(date +%s%3N) - start)) ms"
}

print_idle_memory() {
  local host pid
  sleep 10
  for host in m1 n1; do
    pid=$(cat /var/lib/raftsman/e2e/$host/pid)
    echo "figure  resident memory of $host when idle: $(awk '/VmRSS/ { print $2, $3 }' "/proc/$pid/status")"
  done
}

# check_up_output FILE
check_up_output() (
  for pattern in '^'{MASTER,NODE}' +ADDRESS' '^'{m,n}{1,2,3}' +[0-9.]+ .* yes ' \
    '^The sample is available at http://[0-9.]+:30001/' 'Visits so far: [0-9]+' \
    '^Its rows are in an emptyDir, .* An existing database keeps its volume'; do
    grep -Eq "$pattern" "$1" || fail "up printed no line that matches $pattern"
  done

  suggestions=$(sed '1,/^Try:$/d' "$1" | grep -c '^  [a-z]')
  [ "$suggestions" = 3 ] || fail "up suggests $suggestions commands, not 3"
)

# deploy_sample CLUSTER: with an emptyDir, as in a cluster of release 0.2.0. The steps count claims and copies, delete Nodes,
# and restore backups that lack the data of volumes. The stage "smoke" runs the sample on its claim.
deploy_sample() {
  KUBECONFIG=/var/lib/raftsman/$1/admin.kubeconfig kubectl apply -f cluster-configs/samples/mysql.yaml
  "$RAFTSMAN" up --name "$1" --sample
}

run_background_lanes() {
  "$RAFTSMAN" up --name e2e-fence --no-sample
  deploy_sample e2e-fence
  run_lanes e2e-fence losses

  run_lanes e2e-fence fence &
  run_lanes e2e clusters federation
  wait $!
}

# Steps create all but the first two.
use_clusters e2e e2e-fence e2e-up e2e-two e2e-tie e2e-ways e2e-rst e2e-fed e2e-sh e2e-im e2e-doc e2e-k3s
measure "up to all Ready" "$RAFTSMAN" up --name e2e --no-sample

run_background_lanes >"$STAGE_DIR/background" 2>&1 &
background=$!

print_idle_memory
measure "second up to the sample's first response" deploy_sample e2e | tee "$STAGE_DIR/up"
check "up prints the hosts, the sample and what to try" check_up_output "$STAGE_DIR/up"

# "deaths" has the tightest time limits, so it runs first, beside the longer "losses".
run_lanes e2e deaths life
wait $background || record 0 1
cat "$STAGE_DIR/background"

run_lanes e2e-fence overload &
run_lanes e2e restores
wait $!
