#!/usr/bin/env bash
# Stage "chaos": replays fixed fault schedules, which together must exercise every invariant.
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

use_clusters chaos
reports=/tmp/raftsman-chaos

runs=()
for schedule in every-class isolated-faults quorum-and-restore; do
  check "chaos: $schedule" raftsman-chaos --name chaos --replay "chaos-tests/$schedule.yaml" --out "$reports/$schedule"
  runs+=("$reports/$schedule")
done
check "chaos: every invariant is exercised" raftsman-chaos --require-coverage --summary "${runs[@]}"
