#!/usr/bin/env bash
# Every test, from format and lints to end to end on a local cluster. As root: containers and namespaces are real.
#
#   scripts/test.sh            everything
#   scripts/test.sh unit       without the local cluster
#   scripts/test.sh quick      format, clippy and the tests of the crates that changed (see scripts/quick.sh)
#   scripts/test.sh s3         only backups to a real object store; needs SeaweedFS's `weed` on the PATH or in RAFTSMAN_WEED
#   scripts/test.sh opensearch only log shipping to OpenSearch; RAFTSMAN_OPENSEARCH names a conda environment that has it
#   scripts/test.sh postgres   only PostgreSQL on a network volume, whose node is killed and isolated
#   scripts/test.sh ecosystem  only Prometheus, Traefik and Patroni; RAFTSMAN_ECOSYSTEM names a conda environment with the first two
#   scripts/test.sh endurance  only a two-hour run of faults and leak checks; a second argument sets the minutes
#   scripts/test.sh vm         only the tests on a virtual machine with systemd (see chaos-tests/vm/README.md)
#
# On a bare Debian 12 it installs what it needs. Two checks are skipped without their tools: the dashboard's sources (Node.js)
# and the dependencies' licences (cargo-deny).
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/raftsman/target}
what=${1:-all}
# Building from nothing is faster without what only a second build or a debugger would use, and with one codegen unit, which
# compiles each inline function once.
[ -z "${CI:-}" ] || export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=1

fail() { echo "test.sh: $*" >&2; exit 1; }
[ "$(id -u)" = 0 ] || fail "must run as root: the tests create namespaces, mounts and cgroups"
case $what in
all | unit | quick | s3 | opensearch | postgres | ecosystem) ;;
endurance) exec scripts/chaos.sh --endurance "${2:-120}" "${@:3}" ;;
vm) exec chaos-tests/vm/run.sh "${@:2}" ;;
*) fail "unknown argument $what; expected all (default), unit, quick, s3, opensearch, postgres, ecosystem, endurance or vm" ;;
esac
if [ "$what" = s3 ]; then
  RAFTSMAN_WEED=${RAFTSMAN_WEED:-$(command -v weed)} ||
    fail "weed was not found: install SeaweedFS (conda-forge has it), or set RAFTSMAN_WEED to the binary's path"
  export RAFTSMAN_WEED
fi
if [ "$what" = opensearch ] && [ ! -d "${RAFTSMAN_OPENSEARCH:-}/libexec/opensearch" ]; then
  fail "OpenSearch was not found: run 'micromamba create -p DIR -c conda-forge opensearch', and set RAFTSMAN_OPENSEARCH to DIR"
fi
if [ "$what" = ecosystem ] && ! { [ -x "${RAFTSMAN_ECOSYSTEM:-}/bin/prometheus" ] && [ -x "${RAFTSMAN_ECOSYSTEM:-}/bin/traefik" ]; }; then
  fail "Prometheus or Traefik was not found: run 'micromamba create -p DIR -c conda-forge prometheus traefik', and set RAFTSMAN_ECOSYSTEM to DIR"
fi

step() { printf '\n== %s (%s s)\n' "$1" "$SECONDS"; }

# left NAME: what is left of a cluster after its `down`, a line each; also where that could not be found out.
left() {
  local name=$1 path
  # It ends with 1 when there is nothing.
  pgrep -af "raftsman .*/var/lib/raftsman/$name/" || [ $? -eq 1 ] || echo "failed to list processes"
  # At any depth, while those of others may go: find would fail then.
  shopt -s globstar
  for path in "/var/lib/raftsman/$name" "/run/raftsman-promises/var~lib~raftsman~$name~"* "/run/raftsman.forward/$name" \
    /run/netns/"$name"-* /sys/fs/cgroup/**/raftsman/"$name"; do
    if [ -e "$path" ]; then echo "$path"; fi
  done
  awk -v below="/var/lib/raftsman/$name" '$5 == below || index($5, below "/") == 1 { print "mount " $5 }' /proc/self/mountinfo ||
    echo "failed to list mounts"
  ip -o link | awk -F': ' -v name="$name-" 'index($2, name) == 1 { print "link " $2 }' || echo "failed to list links"
  nft list tables | awk -v name="$name" '$3 == "raftsman-" name || $3 == "chaos_" name' || echo "failed to list nftables tables"
}

# gone NAME: its `down` has left nothing.
gone() {
  local rest
  rest=$(left "$1")
  [ -z "$rest" ] || fail "raftsman down --name $1 left resources behind: $rest"
}

step packages
. scripts/packages.sh
. scripts/rust.sh
. scripts/rocksdb.sh
install_packages "${build_packages[@]}" "${test_packages[@]}" "${chaos_packages[@]}"
# For the checks that run in the background, where two installations would compete for the lock.
install_packages shellcheck python3-venv binutils dpkg-dev
install_rust clippy rustfmt || fail "Rust $minimum_rust or later is required: see https://rustup.rs"
install_kubectl || fail "the end-to-end tests require kubectl"
install_nextest || fail "cargo-nextest is required: see https://nexte.st"

if [ "$what" = quick ]; then
  use_rocksdb || fail "RocksDB could not be built, see above"
  exec scripts/quick.sh "${@:2}"
fi

step format
cargo fmt --all --check
for script in scripts/*.sh .ci/run scripts/images/*/files/usr/local/bin/*; do
  bash -n "$script"
done
if command -v cargo-deny >/dev/null; then
  cargo-deny --locked check --hide-inclusion-graph licenses bans sources
else
  echo "Skipping the dependency check (deny.toml): cargo-deny is not installed."
fi

outputs=$(mktemp -d)
clusters=()
clean() {
  local code=$? name job log
  for job in $(jobs -p); do
    pkill -P "$job" || true
    kill "$job" 2>/dev/null || true
    # What runs aside has a session, and so a group, of its own.
    kill -- "-$job" 2>/dev/null || true
  done
  wait
  if [ $code -ne 0 ]; then
    for log in "$outputs"/*; do
      if [ -f "$log" ]; then printf -- '-- %s\n' "${log##*/}"; tail -n 40 "$log"; fi
    done
  fi
  for name in "${clusters[@]}"; do
    if [ $code -ne 0 ]; then
      # None is there if the cluster was never made.
      for log in "/var/lib/raftsman/$name"/*/log; do
        if [ -f "$log" ]; then printf -- '-- %s\n' "$log"; tail -n 40 "$log"; fi
      done
    fi
    "$RAFTSMAN" down --name "$name" >/dev/null || code=1
  done
  rm -r "$outputs"
  exit $code
}
trap clean EXIT

# aside NAME COMMAND...: runs what only computes, beside what mostly waits, and gives way to it. Linux shares processors between
# sessions before it looks at who is nice within one.
declare -A asides=()
aside() {
  local name=$1
  shift
  setsid setpriv --pdeathsig KILL chrt --idle 0 nice -n 19 bash -c 'if [ -e /proc/self/autogroup ]; then echo 19 >/proc/self/autogroup; fi; exec "$@"' aside "$@" \
    >"$outputs/$name" 2>&1 &
  asides[$name]=$!
}

# ended NAME: waits for it, and shows what it said.
ended() {
  local code=0
  wait "${asides[$1]}" || code=$?
  step "$1"
  cat "$outputs/$1"
  [ $code -eq 0 ] || fail "$1: exit code $code"
}

images=${RAFTSMAN_IMAGES:-$HOME/.cache/raftsman/images}
# Mostly waits for packages, the first time.
[ "$what" = unit ] || aside images scripts/images.sh "$images"

step build
use_rocksdb || fail "failed to build RocksDB; see the output above"
cargo build --locked --workspace --all-targets

export RAFTSMAN=$CARGO_TARGET_DIR/debug/raftsman
# kubectl runs for a tenth of a second, a thousand times: it need not spend a fifth of that on collecting its garbage.
export GOGC=off GOMEMLIMIT=256MiB
e2e=$CARGO_TARGET_DIR/debug/raftsman-e2e
# Steps create all but the first three.
clusters=(e2e e2e-fence chaos e2e-up e2e-two e2e-tie e2e-ways e2e-rst e2e-fed)

# lanes CLUSTER LANE...: runs the lanes in turn, and fails if any of them does.
lanes() {
  local lane failed=0
  for lane in "${@:2}"; do
    # As a job: a signal does not wait for it.
    "$e2e" "$1" --lane "$lane" &
    wait $! || failed=1
  done
  return $failed
}

# The lanes that run beside those of the first cluster. Two CPUs suffice for two busy lanes and for `fence`, which mostly waits.
beside() {
  local failed=0 fence
  "$RAFTSMAN" up --name e2e-fence --image-dir "$images" || return 1
  lanes e2e-fence losses || failed=1
  "$e2e" e2e-fence --lane fence &
  fence=$!
  lanes e2e clusters federation || failed=1
  wait "$fence" || failed=1
  return $failed
}

if [ "$what" = s3 ]; then
  ended images
  step "backups to SeaweedFS"
  "$RAFTSMAN" up --name e2e --image-dir "$images" --no-sample
  "$e2e" e2e --lane s3
  exit 0
fi

if [ "$what" = opensearch ]; then
  ended images
  step "log shipping to OpenSearch"
  "$RAFTSMAN" up --name e2e --image-dir "$images" --no-sample
  "$e2e" e2e --lane opensearch
  exit 0
fi

if [ "$what" = postgres ]; then
  ended images
  step "PostgreSQL survives its node"
  scripts/images.sh "$images" postgres
  "$RAFTSMAN" up --name e2e --image-dir "$images" --image "$images/postgres.tar" --no-sample
  "$e2e" e2e --lane postgres
  exit 0
fi

if [ "$what" = ecosystem ]; then
  ended images
  step "alert rules"
  scripts/promtool.sh check rules --lint-fatal cluster-configs/monitoring/alerts.yaml
  scripts/promtool.sh test rules cluster-configs/monitoring/alerts.test.yaml
  step "Prometheus, Traefik and Patroni"
  scripts/images.sh "$images" patroni
  "$RAFTSMAN" up --name e2e --image-dir "$images" --image "$images/patroni.tar" --no-sample
  "$e2e" e2e --lane ecosystem
  exit 0
fi

# Vite needs a newer one than Debian 12 has.
if command -v npm >/dev/null && node --eval 'process.exit(Number(process.versions.node.split(".")[0]) >= 20 ? 0 : 1)'; then
  # In turn, because both install the dashboard's node_modules.
  aside "scripts and dashboard" bash -c 'scripts/lint.sh && scripts/dashboard.sh'
else
  echo "Skipping the dashboard checks: they require npm and Node.js 20 or later."
  aside "scripts and dashboard" scripts/lint.sh
fi
aside simulation "$CARGO_TARGET_DIR/debug/raftsman-sim" --seeds 0..300

step "unit and integration tests"
cargo nextest run --locked --workspace --no-fail-fast

# Not before: nextest waits for whoever builds.
aside lints cargo clippy --locked --workspace --all-targets -- -D warnings
aside packages scripts/package_test.sh "$RAFTSMAN"

await_checks() {
  local name
  for name in "scripts and dashboard" simulation lints packages; do ended "$name"; done
}

step "systemd unit"
unit=$(mktemp -d)
# Neither the binary nor its manual pages need to be installed where the unit expects them.
sed "s|/usr/local/bin/raftsman|$CARGO_TARGET_DIR/debug/raftsman|" scripts/raftsman.service > "$unit/raftsman.service"
systemd-analyze verify --man=no "$unit/raftsman.service"
rm -r "$unit"
if [ "$what" = unit ]; then
  await_checks
  exit 0
fi

ended images
scripts/sshd.sh
scripts/rsyslog.sh

step "end to end"
begin=$(date +%s%N)
"$RAFTSMAN" up --name e2e --image-dir "$images" --no-sample
echo "figure  up to all Ready: $((($(date +%s%N) - begin) / 1000000)) ms"

# Not beside the unit tests: what is timed there and here would fail for want of a processor.
beside >"$outputs/beside" 2>&1 &
second=$!

# At rest: nothing has been asked of it for a while.
sleep 10
for host in m1 n1; do
  pid=$(cat /var/lib/raftsman/e2e/$host/pid)
  echo "figure  resident memory of $host when idle: $(awk '/VmRSS/ {print $2 " " $3}' "/proc/$pid/status")"
done

begin=$(date +%s%N)
said=$outputs/up
"$RAFTSMAN" up --name e2e --image-dir "$images" --sample | tee "$said"
echo "figure  second up to the sample's first response: $((($(date +%s%N) - begin) / 1000000)) ms"
expect() { grep -Eq "$1" "$said" || fail "up did not print $2"; }
expect '^MASTER +ADDRESS' "the table of masters"
for host in m1 m2 m3; do expect "^$host +[0-9.]+ .* yes " "$host as ready"; done
expect '^NODE +ADDRESS' "the table of nodes"
for host in n1 n2 n3; do expect "^$host +[0-9.]+ .* yes " "$host as ready"; done
expect '^The sample is available at http://[0-9.]+:30001/' "the sample's URL"
expect 'Visits so far: [0-9]+' "the sample's page"
suggested=$(sed '1,/^Try:$/d' "$said" | grep -c '^  [a-z]' || true)
[ "$suggested" = 3 ] || fail "up suggests $suggested commands, not 3"

broken=
# `deaths` has the tightest time limits, so it runs first, beside the longer `losses`.
lanes e2e deaths life || broken=yes
wait "$second" || broken=yes
cat "$outputs/beside"
"$e2e" e2e-fence --lane overload &
second=$!
lanes e2e restores || broken=yes
wait "$second" || broken=yes
[ -z "$broken" ] || fail "end-to-end tests failed; see the output above"
"$RAFTSMAN" down --name e2e-fence
gone e2e-fence
"$RAFTSMAN" down --name e2e
# Once all others that are named after it are gone as well.
gone e2e
# Chaos has the machine for itself.
await_checks

# The same faults every time: what they find is a change of ours.
step "chaos"
"$CARGO_TARGET_DIR/debug/raftsman-chaos" --name chaos --image-dir "$images" --replay chaos-tests/every-class.yaml
"$RAFTSMAN" down --name chaos
gone chaos

step done
