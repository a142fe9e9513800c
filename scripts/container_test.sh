#!/usr/bin/env bash
# Tests the container image with Podman, in a network namespace without a route out. Run as root.
#
#   scripts/container_test.sh [ARCHIVE]
#
# Without an archive, it builds one from the static binary in RAFTSMAN, or else from the trial build.
set -euo pipefail
shopt -s inherit_errexit
scripts=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=packages.sh
. "$scripts/packages.sh"

# Names the container, its network and its cluster.
name=imagetest
cgroup_parent=raftsman-container-test-$$
timeout=600

fail() { echo "FAILED: $*" >&2; exit 1; }
expect_equal() { [ "$2" = "$3" ] || fail "$1: expected \"$3\", got \"$2\""; }
expect_text() { [[ $2 == *"$3"* ]] || fail "$1: expected \"$3\" in: $2"; }

# wait_for DESCRIPTION COMMAND...
wait_for() {
  local deadline=$((SECONDS + timeout)) output
  until output=$("${@:2}" 2>&1); do
    [ $SECONDS -lt $deadline ] || fail "timed out waiting for $1: $output"
    sleep 1
  done
}

# This Podman shares no state with the machine's. It uses runc because crun rejects hybrid cgroups.
podman() {
  command podman --root "$scratch/storage" --runroot "$scratch/run" --tmpdir "$scratch/tmp" --network-config-dir "$scratch/networks" \
    --storage-driver overlay --runtime runc --cgroup-manager cgroupfs --events-backend none "$@"
}

# Podman's default limits may exceed what this process is allowed to set.
run_container() {
  podman run --pull never --log-driver k8s-file --cgroup-parent "/$cgroup_parent" --ulimit "nofile=$(ulimit -Hn)" --ulimit nproc=4096 "$@"
}

raftsman() { podman exec $name raftsman "$@" --name $name; }
kube() { kubectl --kubeconfig "$scratch/kubeconfig" --cache-dir "$scratch/cache" --request-timeout 60s "$@"; }
inspect() { podman inspect --type container --format "$1" $name; }
container_address() { inspect "{{.NetworkSettings.Networks.$name.IPAddress}}"; }
fetch() { curl --fail --silent --show-error --max-time 60 "http://127.0.0.1:$1/"; }
sample_responds() { expect_text "the sample" "$(fetch "$1")" "Visits so far"; }
has_no_zombies() { podman exec $name sh -c '! grep -s "^State:.Z" /proc/[0-9]*/status'; }

clean_up() {
  local status=$?
  set +e
  [ $status = 0 ] || podman logs --tail 40 $name >&2
  [ ! -s "$scratch/dnsmasq.pid" ] || kill "$(cat "$scratch/dnsmasq.pid")"

  podman rm --all --force --volumes >/dev/null
  wait_for "the removal of the cgroups" remove_cgroups
  umount --quiet "$scratch/storage/overlay"
  rm -rf --one-file-system "$scratch"
}

remove_cgroups() {
  local cgroup
  for cgroup in /sys/fs/cgroup/{,*/}"$cgroup_parent"; do
    [ ! -d "$cgroup" ] || find "$cgroup" -depth -type d -delete || return
  done
}

# expect_start_error TEXT PODMAN_FLAG...
expect_start_error() {
  local output
  if output=$(run_container --rm --network none --timeout $timeout "${@:2}" "$image" --name $name --masters 1 --nodes 1 --no-sample 2>&1); then
    fail "the container exited successfully: $output"
  fi
  expect_text "the container's error" "$output" "$1"
}

test_notices() {
  run_container --rm --network none --entrypoint ls "$image" \
    /usr/share/doc/raftsman/{LICENSE,NOTICE,THIRD-PARTY-NOTICES,SOURCE-OFFER} /usr/share/doc/busybox/copyright >/dev/null
}

test_errors() {
  expect_start_error "with --privileged"
  expect_start_error "mount a volume" --privileged --image-volume ignore
}

test_sample() {
  # The first network that a Podman user creates has raftsman's default range. The resolver's address is Docker's.
  podman network create --disable-dns --subnet 10.89.0.0/24 $name >/dev/null
  run_container --detach --privileged --name $name --network $name --dns 127.0.0.11 \
    --publish 127.0.0.1:7443:6443 --publish 127.0.0.1:8001:30001 --publish 127.0.0.1:8080:80 \
    "$image" --name $name --nodes 1 --gateway --timeout $timeout >/dev/null
  podman exec $name wait-ready
  sample_responds 8001

  raftsman kubeconfig --server https://127.0.0.1:7443 >"$scratch/kubeconfig"
  expect_equal "the nodes" "$(kube get nodes --output name)" node/n1
  expect_equal "cgroups outside the container's" "$(ls -d /sys/fs/cgroup/{,*/}raftsman/$name 2>/dev/null)" ""
}

test_gateway() {
  kube create ingress sample --rule '/*=myweb:8080'
  wait_for "the Ingress" sample_responds 8080

  # The sample would only slow the remaining tests down.
  kube delete replicationcontrollers myweb mysql
}

test_node_port() {
  kube delete service myweb
  kube create deployment web --image raftsman.local/busybox:1 -- sh -c 'echo web >/tmp/index.html; httpd -f -h /tmp & wait'
  kube create service nodeport web --tcp 80 --node-port 30001
  wait_for "the NodePort" fetch 8001
}

test_loopback_resolver() {
  nsenter --net --target "$(inspect '{{.State.Pid}}')" dnsmasq --conf-file=/dev/null --pid-file="$scratch/dnsmasq.pid" \
    --no-resolv --no-hosts --bind-interfaces --listen-address 127.0.0.11 --local=/#/ --host-record registry.example,192.0.2.7

  expect_text "a pod's lookup" "$(kube exec deployment/web -- nslookup registry.example.)" 192.0.2.7
  expect_text "a host's lookup" "$(podman exec $name nsenter -n/run/netns/$name-n1 nslookup registry.example.)" 192.0.2.7
}

test_master_loss() {
  local master
  for master in m1 m2 m3; do
    raftsman host kill $master
    kube create configmap without-$master
    raftsman up >/dev/null
  done
  wait_for "the killed hosts to be reaped" has_no_zombies
}

start_again() {
  podman start $name >/dev/null
  podman exec $name wait-ready

  expect_text "the start" "$(podman logs $name 2>&1 | grep 'masters and' | tail -n 1)" "3 masters and 2 nodes"
  # The nodes count as ready from before the stop, and the state is unknown until each has sent a heartbeat.
  wait_for "a clear status" raftsman status
  kube get configmap without-m{1,2,3} >/dev/null
  wait_for "the NodePort" fetch 8001
}

test_stop() {
  local previous_address
  previous_address=$(container_address)
  # The container's arguments still say --nodes 1.
  raftsman host add --node >/dev/null

  podman stop --time $timeout $name >/dev/null
  expect_equal "the exit code" "$(inspect '{{.State.ExitCode}}')" 0
  podman logs --tail 1 $name

  start_again
  podman exec $name grep -q stopping /var/lib/raftsman/$name/n1/log || fail "n1 was killed without SIGTERM"
  [ "$(container_address)" != "$previous_address" ] || fail "the container kept its address, so no change was tested"
}

test_kill() {
  kube create configmap before-kill
  podman kill $name >/dev/null
  podman wait $name >/dev/null

  start_again
  kube get configmap before-kill >/dev/null
}

test_damaged_master() {
  podman exec $name sh -c "echo damaged >/var/lib/raftsman/$name/m3/pki/host.key"
  podman stop $name >/dev/null
  podman start $name >/dev/null

  if podman exec $name wait-ready; then fail "the cluster is reported as ready without m3"; fi
  wait_for "the other masters" kube get configmap before-kill
}

if [[ ${1:-} == -* ]]; then
  sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"
  [[ $1 == -h || $1 == --help ]]
  exit
fi
[ "$(id -u)" = 0 ] || fail "must run as root: the container is privileged"
install_packages podman runc netavark iptables dnsmasq-base curl
install_kubectl || fail "the test requires kubectl"

archive=${1:-}
if [ -z "$archive" ]; then
  program=${RAFTSMAN:-$("$scripts/build.sh" --static)}
  archive=$("$scripts/container.sh" --program "$program" --out "$HOME/.cache/raftsman/container")
fi
"$scripts/isolate.sh" --check || exec "$scripts/isolate.sh" "$scripts/container_test.sh" "$archive"

# /tmp may be a small tmpfs.
scratch=$(mktemp -d /var/tmp/raftsman-container.XXXXXX)
trap clean_up EXIT
podman load --quiet --input "$archive"
image=$(podman images --format '{{.Repository}}:{{.Tag}}')

tests=(notices errors sample gateway node_port loopback_resolver master_loss stop kill damaged_master)
for test in "${tests[@]}"; do
  echo "== $test ($SECONDS s)"
  "test_$test"
done
echo "${#tests[@]} container tests passed in $SECONDS s"
