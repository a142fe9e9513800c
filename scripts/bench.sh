#!/usr/bin/env bash
# Measures raftsman on this machine: three masters, or members of its store, as processes on loopback, fsync on.
#
#   scripts/bench.sh api [FLAGS]                             the Kubernetes API: CPU per request, memory of 10,000 pods
#   scripts/bench.sh jobs [--kubernetes DIR --helm PROGRAM]  everyday jobs at two sizes; memory of the largest requests
#   scripts/bench.sh fairness [FLAGS]                        what a user who lists without end leaves another
#   scripts/bench.sh scheduler [FLAGS]                       pods bound to 5,000 nodes that are only objects
#   scripts/bench.sh scale [--nodes N --pods N,N]            Deployments on simulated nodes: cost per pod, failover, fairness
#   scripts/bench.sh pods [--containerd /usr/bin/containerd] real pods started and removed on a local cluster; as root
#   scripts/bench.sh policies [FLAGS]                        a change among 1,000 network policies and 5,000 pods; as root
#   scripts/bench.sh proxy [--nginx /usr/sbin/nginx]         the proxy for Ingresses, by wrk, beside nginx
#   scripts/bench.sh proxy --protocol http2 [FLAGS]          the same over TLS with HTTP/2, by h2load
#   scripts/bench.sh logs [FLAGS]                            logs collected, copied, shipped and searched, beside rsyslog
#   scripts/bench.sh federation [FLAGS]                      a change from a hub to ten clusters; the memory of the hub
#   scripts/bench.sh volumes [--gluster /usr/sbin]           a replicated volume, by fio, beside local-path; as root
#   scripts/bench.sh store|failover|quiet|recovery [FLAGS]   this store alone (see raftsman bench --help)
#   scripts/bench.sh recovery --objects 500000 --load N      a wiped member comes back while N writers go on: none may fail
#   scripts/bench.sh etcd [FLAGS]                            the load of `store`, interleaved with a 3-member etcd
#   scripts/bench.sh etcd --goals                            the same, and which of the goals are met
#   scripts/bench.sh etcd failover|quiet|recovery [FLAGS]    the same for the others
#   scripts/bench.sh figures --kubernetes DIR                every published figure, written into the manual; see its --help
#
# It measures the optimized build, or the binary that RAFTSMAN names; PROFILE=dev selects the trial build.
# As root, it runs without a route off this machine (scripts/isolate.sh).
# Nothing is left: no process, and no file but the build, images and the unpacked packages of etcd and rsyslog.
set -euo pipefail
[ -z "${RAFTSMAN:-}" ] || RAFTSMAN=$(realpath -e "$(command -v "$RAFTSMAN" || echo "$RAFTSMAN")")
[ "${1:-}" != figures ] || exec "$(dirname "${BASH_SOURCE[0]}")/figures/run.sh" "${@:2}"
cd "$(dirname "${BASH_SOURCE[0]}")/.."

fail() { echo "bench.sh: $*" >&2; exit 1; }
[ $# -gt 0 ] || fail "specify a benchmark: api, jobs, fairness, scheduler, scale, pods, policies, proxy, logs, federation, volumes, store, failover, quiet, recovery, etcd or figures"
case ${PROFILE:-release} in
release | dist) build_flags=(--optimized) ;;
dev) build_flags=() ;;
*) fail "unknown PROFILE $PROFILE: expected release, dist (the same) or dev" ;;
esac
command -v setpriv >/dev/null || fail "setpriv is missing: install util-linux"

flags=()
if [ "$1" = etcd ]; then
  shift
  case ${1:-} in
  store | failover | quiet | recovery) what=$1 && shift ;;
  *) what=store ;;
  esac
  etcd=$(command -v etcd || true)
  if [ -z "$etcd" ]; then
    # Unpacked, not installed: the package would start a service.
    cache=$HOME/.cache/raftsman/etcd
    etcd=$cache/usr/bin/etcd
    if [ ! -x "$etcd" ]; then
      command -v apt-get >/dev/null || fail "etcd is missing, and apt-get is not available to download the etcd-server package"
      mkdir -p "$cache"
      (cd "$cache" && { apt-get download -qq etcd-server 2>/dev/null || { apt-get update -qq && apt-get download -qq etcd-server; }; })
      dpkg-deb -x "$cache"/etcd-server_*.deb "$cache"
      rm "$cache"/etcd-server_*.deb
    fi
  fi
  "$etcd" --version >&2
  flags=(--etcd "$etcd")
else
  what=$1
  shift
fi

if [ "$what" = pods ] || [ "$what" = policies ] || [ "$what" = volumes ] || { [ "$what" = jobs ] && [ "$(id -u)" = 0 ]; }; then
  images=${RAFTSMAN_IMAGES:-$HOME/.cache/raftsman/images}
  scripts/images.sh "$images" pause >&2
  flags=(--image "$images/pause.tar")
fi

if [ "$what" = logs ]; then
  rsyslog=${RAFTSMAN_RSYSLOG:-$HOME/.cache/raftsman/rsyslog}
  scripts/rsyslog.sh "$rsyslog" >&2
  flags=(--rsyslog "$rsyslog/rsyslogd")
fi

binary=${RAFTSMAN:-$(scripts/build.sh "${build_flags[@]}")}
command=("$binary" bench "$what" "${flags[@]}" "$@")
# Other users cannot create a namespace, and can run only the benchmarks that stay on loopback.
[ "$(id -u)" = 0 ] || exec "${command[@]}"
exec scripts/isolate.sh "${command[@]}"
