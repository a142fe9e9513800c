#!/usr/bin/env bash
# Runs the benchmarks of docs/measuring.md beside their peers, and rewrites its results and README.md's table. Run as root, on
# an idle machine. It takes 20 to 30 minutes.
#
#   scripts/bench.sh figures --kubernetes DIR [--out DIR]
#     --kubernetes DIR    has etcd, kube-apiserver, kube-controller-manager and kube-scheduler
#     --out DIR           gets each benchmark's report as JSON; default: ~/.cache/raftsman/figures
#
# It measures the binary that RAFTSMAN names, or else the optimized build, which scripts/package.sh packages. A report is reused
# if the binary, the machine, the flags and the peer are the same; delete it to run its benchmark again.
set -euo pipefail

fail() { echo "bench.sh: $*" >&2; exit 1; }

kubernetes=
out=$HOME/.cache/raftsman/figures
while [ $# -gt 0 ]; do
  case $1 in
  -h | --help) sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; exit ;;
  --kubernetes) kubernetes=$(realpath -m "${2:?--kubernetes needs a directory}") ;;
  --out) out=$(realpath -m "${2:?--out needs a directory}") ;;
  *) fail "unknown argument $1; see scripts/bench.sh figures --help" ;;
  esac
  shift 2
done

advice="run 'micromamba create -p DIR -c conda-forge kubernetes-server etcd', and pass --kubernetes DIR/bin"
[ -n "$kubernetes" ] || fail "the figures need Kubernetes' binaries: $advice"
for program in etcd kube-apiserver kube-controller-manager kube-scheduler; do
  [ -x "$kubernetes/$program" ] || fail "$kubernetes has no $program: $advice"
done
[ "$(id -u)" = 0 ] || fail "the figures include real pods: run this as root"

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=../test/prepare.sh
. scripts/test/prepare.sh

advice="check that a package mirror is reachable"
hash python3 wrk h2load 2>/dev/null || install_packages python3 wrk nghttp2-client || fail "failed to install wrk and h2load: $advice"
unpack_nginx || fail "failed to download Debian's nginx: $advice"
unpack_containerd || fail "failed to download Debian's containerd: $advice"

binary=${RAFTSMAN:-$(scripts/build.sh --optimized)}

# Without site packages, one of which could be named `scripts`.
exec python3 -B -S -u -m scripts.figures --binary "$binary" --kubernetes "$kubernetes" --cni "$CNI_PATH" --out "$out"
