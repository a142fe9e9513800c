#!/usr/bin/env bash
# Lane "blocks": many seeds of the simulation in src/storage/blocks/tests, optimized and on all cores.
#
#   blocks.sh [SEEDS]    the seeds from 0 to this number, 100,000 by default
set -euo pipefail

# shellcheck source=common.sh
. scripts/test/common.sh
# shellcheck source=../rust.sh
. scripts/rust.sh

seeds=${1:-100000}
[[ $seeds =~ ^[1-9][0-9]*$ ]] || fail "expected a number of seeds, not $seeds"

# shellcheck disable=SC2119 # It needs no components.
install_rust
use_script_settings
# With the root package, the dependencies have the features of the other lanes and are not compiled again.
simulate=(cargo test --quiet --locked --profile trial --package raftsman --package raftsman-blocks --test volumes)
"${simulate[@]}" --no-run

share=$(((seeds + $(nproc) - 1) / $(nproc)))
workers=()
for ((from = 0; from < seeds; from += share)); do
  SEEDS=$from..$((from + share < seeds ? from + share : seeds)) "${simulate[@]}" -- --exact simulation::seeds --nocapture &
  workers+=($!)
done

status=0
for worker in "${workers[@]}"; do
  wait "$worker" || status=1
done
exit "$status"
