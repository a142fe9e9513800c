#!/usr/bin/env bash
# Injects faults until an invariant is violated or the time limit is reached. Run as root: it starts a local cluster.
#
#   scripts/chaos.sh --minutes N [--scenario NAME] [--seed S]    run faults and workloads on a new cluster and write a report
#   scripts/chaos.sh --endurance MINUTES [--seed S]              check one cluster for leaks under faults, for about MINUTES in total
#     --pause-factor N                                           with either: lighten the load for a small machine, from 1 to 5
#   scripts/chaos.sh --replay FILE                               replay a saved fault schedule
#   scripts/chaos.sh --list                                      list the scenarios; --scenario all runs each of them once
#   scripts/chaos.sh --summary DIR...                            print a table of the runs whose reports are under DIR
#     --require-coverage                                         also fail if a run failed, or no run exercised an invariant
#   scripts/chaos.sh --sim --minutes N | --seed S | --seeds A..B run the deterministic simulation of the store
#
# The report is report.html under --out DIR (default /tmp/raftsman-chaos); --summary reads record.json. The exit code is
# 0 if every invariant holds. The cluster has no route off this machine (scripts/isolate.sh).
set -euo pipefail
here=$PWD
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/raftsman/target}

case "${1:-}" in
  "" | -h | --help)
    sed -n '2,/^set /s/^# \{0,1\}//p' scripts/chaos.sh >&2
    exit 2
    ;;
esac
. scripts/packages.sh
. scripts/rust.sh
. scripts/rocksdb.sh
install_packages "${build_packages[@]}"
install_rust
use_rocksdb trial
# Built as up.sh builds it, so that nothing is compiled twice.
use_script_settings
cargo build --locked --profile trial --workspace --features "$test_features"
if [ "$1" = --sim ]; then
  shift
  exec "$CARGO_TARGET_DIR/trial/raftsman-sim" "$@"
fi
install_packages "${chaos_packages[@]}"
install_kubectl || { echo "chaos.sh: kubectl is missing: one of the workloads requires it" >&2; exit 1; }
images=${RAFTSMAN_IMAGES:-$HOME/.cache/raftsman/images}
[ -f "$images/busybox.tar" ] || scripts/images.sh "$images"
export RAFTSMAN=${RAFTSMAN:-$CARGO_TARGET_DIR/trial/raftsman} RAFTSMAN_IMAGES=$images

isolate=("$PWD/scripts/isolate.sh")
previous=
for argument in "$@"; do
  [ "$previous" != --opensearch ] || isolate+=(--forward "$argument")
  case $argument in
  --opensearch=*) isolate+=(--forward "${argument#*=}") ;;
  --endurance | --endurance=*) [ -f "$images/python.tar" ] || scripts/images.sh "$images" python ;;
  --keep) isolate+=(--expose) ;;
  # These start no cluster, and need no root.
  --list | --print | --summary | --summary=*) isolate=(); break ;;
  esac
  previous=$argument
done
cd "$here"
exec "${isolate[@]}" "$CARGO_TARGET_DIR/trial/raftsman-chaos" "$@"
