#!/usr/bin/env bash
# Starts a local cluster: installs missing dependencies, builds raftsman, starts three masters and three nodes, and deploys
# the sample application. Run as root on Debian 12 or later, or Ubuntu. Run it again to restart hosts that are down.
#
#   scripts/up.sh [--optimized] [--masters N] [--nodes N] [any other flag of `raftsman up`]
#     --optimized                        make the optimized build, which takes longer and runs faster; implies --upgrade
#     --trial                            make the trial build; the default, unless an optimized binary is installed
#     --upgrade                          restart the hosts that run another binary, one at a time
#     --ignore-findings                  upgrade even if `raftsman check --upgrade` has findings
#     --masters N, --nodes N             number of masters and nodes [default: 3, or the existing cluster's]
#     --dual-stack                       give hosts, pods and Services IPv4 and IPv6 addresses; new clusters only
#     --backend NAME                     pod network backend: host-gw, vxlan, wireguard or tunnel
#     --gateway, --gateway=nginx         install the Ingress controller; also serve the class nginx
#     --simulated-nodes N                number of simulated nodes, which run no containers; for capacity planning
#     --name NAME, --dir DIR             cluster name [local] and state directory [/var/lib/raftsman/NAME]
#     --tiebreaker                       make the last master a tiebreaker
#     --both-roles                       make the masters nodes too; new clusters only
#     --federation N                     start a federation of N clusters
#     --image FILE, --image-dir DIR      image archives to load
#     --registries FILE                  registry mirrors, credentials and certificates for all nodes
#     --restore FILE, --passphrase-file FILE    restore the cluster from a backup
#     --sample, --no-sample              deploy the sample even to an existing cluster; do not deploy it
#     --kubeconfig FILE                  select the cluster by its kubeconfig if --name is not given
#     --timeout SECONDS                  how long to wait for the cluster to become ready [180]
#
# Only `raftsman up` itself takes --api-only, --controllers, --disable-admission-plugins and --service-cluster-ip-range.
# The binary is installed in RAFTSMAN_BIN_DIR [/usr/local/bin].
set -euo pipefail
repo=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)

fail() { echo "up.sh: $*" >&2; exit 1; }
steps_started=0
step() { printf '== step %d of 4: %s (at %d:%02d)\n' $((++steps_started)) "$1" $((SECONDS / 60)) $((SECONDS % 60)); }

# The flags first: nobody is to wait for a build to learn of a slip of the pen.
name=local dir=
build=
upgrade=false
given=("$@")
while [ $# -gt 0 ]; do
  flag=${1%%=*}
  case $flag in
  -h | --help)
    sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"
    exit
    ;;
  --sample | --no-sample | --dual-stack | --tiebreaker | --both-roles | --optimized | --trial | --upgrade | --ignore-findings)
    [ "$1" = "$flag" ] || fail "$flag takes no value"
    shift
    continue
    ;;
  --gateway)
    shift
    case ${1-} in default | nginx) shift ;; esac
    continue
    ;;
  --masters | --nodes | --federation | --simulated-nodes | --backend | --name | --dir | --image | --image-dir | --registries | --restore | --passphrase-file | --timeout | --kubeconfig) ;;
  --api-only | --controllers | --disable-admission-plugins | --service-cluster-ip-range)
    fail "$flag starts no cluster: build with scripts/build.sh, and run 'raftsman up --api-only'"
    ;;
  *) fail "unknown argument $1; see scripts/up.sh --help" ;;
  esac
  if [ "$1" != "$flag" ]; then
    value=${1#*=}
    shift
  else
    [ $# -gt 1 ] || fail "$flag needs a value"
    value=$2
    shift 2
  fi
  case $flag in
  --masters | --nodes | --simulated-nodes | --timeout) [[ $value =~ ^[0-9]+$ ]] || fail "$flag needs a number, got \"$value\"" ;;
  --name) name=$value ;;
  --dir) dir=$value ;;
  esac
done
set -- "${given[@]}"
dir=${dir:-/var/lib/raftsman/$name}

up_flags=()
for argument in "$@"; do
  case $argument in
  --optimized | --trial)
    [ -z "$build" ] || [ "--$build" = "$argument" ] || fail "--optimized and --trial cannot be combined"
    build=${argument#--}
    ;;
  --upgrade) upgrade=true ;;
  *) up_flags+=("$argument") ;;
  esac
done
if $upgrade || [ "$build" = optimized ]; then up_flags+=(--upgrade); fi

# Without a flag, an optimized binary is kept. That includes a package's, which a trial build would hide.
bin_dir=${RAFTSMAN_BIN_DIR:-/usr/local/bin}
binary=$bin_dir/raftsman
if [ -z "$build" ]; then
  installed=$binary
  [ -e "$installed" ] || installed=/usr/bin/raftsman
  installed_version=$("$installed" --version 2>/dev/null) || installed_version=

  case $installed_version in
  '' | *[+.]trial) build=trial ;;
  *) build=none binary=$installed ;;
  esac
fi

# What the machine itself must bring, before anything is installed or built. `raftsman up` looks again, and deeper.
[ "$(id -u)" = 0 ] || fail "must run as root: it creates network namespaces, mounts and cgroups; try: sudo $0${*:+ $*}"
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/raftsman/target}
export RAFTSMAN_IMAGES=${RAFTSMAN_IMAGES:-$HOME/.cache/raftsman/images}
# shellcheck source=packages.sh
. "$repo/scripts/packages.sh"
# shellcheck source=rust.sh
. "$repo/scripts/rust.sh"
packages=("${run_packages[@]}")
[ "$build" = none ] || packages+=("${build_packages[@]}")
command -v apt-get >/dev/null || fail "apt-get not found (Debian or Ubuntu is required): install ${packages[*]} and Rust $minimum_rust manually, then run: cargo build && raftsman up"
grep -qw overlay /proc/filesystems || modprobe overlay 2>/dev/null || fail "this kernel has no overlayfs: modprobe overlay, or use a kernel with it"
[ -d /sys/module/nf_tables ] || grep -qs ' nf_tables_' /proc/kallsyms || modprobe nf_tables 2>/dev/null || fail "this kernel has no nf_tables: modprobe nf_tables, or use a kernel with it"
# MiB that are free where a directory is or will be.
room() {
  local there=$1
  while [ ! -d "$there" ]; do there=$(dirname "$there"); done
  df -Pm "$there" | awk 'NR == 2 { print $4 }'
}
profile=trial
build_flags=()
if [ "$build" = optimized ]; then profile=release build_flags=(--optimized); fi
[ "$build" = none ] || [ -x "$CARGO_TARGET_DIR/$profile/raftsman" ] || [ "$(room "$CARGO_TARGET_DIR")" -ge 8192 ] || fail "insufficient disk space: the build requires 8192 MiB, $CARGO_TARGET_DIR has $(room "$CARGO_TARGET_DIR"); set CARGO_TARGET_DIR to a directory with more free space"
[ "$(room "$dir")" -ge 2048 ] || fail "insufficient disk space: a cluster requires 2048 MiB, $dir has $(room "$dir"); free some space, or choose another directory with --dir"

step "packages"
install_packages "${packages[@]}" || fail "apt-get failed to install the missing packages: check that a package mirror is reachable"

# The images are built beside the compilers, because they need at most one CPU and wait for downloads.
images_log=$(mktemp)
setsid "$repo/scripts/images.sh" "$RAFTSMAN_IMAGES" >"$images_log" 2>&1 &
images_job=$!
trap 'kill -- "-$images_job" 2>/dev/null || true; rm -f "$images_log"' EXIT

step "raftsman"
# Cargo's progress bar counts the crates and names those being compiled. It is shown only on a terminal by default.
[ -t 2 ] || export CARGO_TERM_PROGRESS_WHEN=${CARGO_TERM_PROGRESS_WHEN:-always} CARGO_TERM_PROGRESS_WIDTH=${CARGO_TERM_PROGRESS_WIDTH:-100}
if [ "$build" = none ]; then
  echo "keeping the optimized $installed_version at $binary; to build this source tree, pass --optimized or --trial"
else
  built=$("$repo/scripts/build.sh" "${build_flags[@]}")

  # An unchanged binary stays the same file, so that --upgrade restarts no host.
  if ! cmp -s "$built" "$binary"; then
    # A running program cannot be overwritten, but it can be replaced.
    install -D -m 0755 "$built" "$bin_dir/.raftsman.new"
    mv -f "$bin_dir/.raftsman.new" "$binary"
    echo "installed $("$binary" --version) at $binary"
  fi
fi

step "images"
tail -n +1 --follow --sleep-interval=0.1 --pid="$images_job" "$images_log"
wait "$images_job" || fail "failed to build the images; see the output above"
rm "$images_log"

step "cluster"
exec "$binary" up "${up_flags[@]}"
