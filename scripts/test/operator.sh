#!/usr/bin/env bash
# Stage "operator": seeded sequences of what people do to hosts, first simulated, then on real clusters.
#
#   operator.sh [MINUTES]    100,000 simulated sequences and more with apps, hung masters, and real ones for an hour by default
#   operator.sh OPTION...    only real ones: [--tours] [--apps] --seed SEED --count 1, or --actions one,grow,reinstall:m1
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

use_clusters operator hung-all

if [[ ${1:-} != --* ]]; then
  check "simulated sequences keep the invariants" raftsman-operator
  check "simulated apps keep the invariants" raftsman-operator --apps --minutes 3 --seed "$RANDOM"
  run_lanes hung hung

  minutes_each=$((${1:-60} / 3))
  check "real tours keep the invariants" raftsman-operator --cluster operator --tours --minutes "$minutes_each" --seed "$RANDOM"
  check "real apps keep the invariants" raftsman-operator --cluster operator --tours --apps --minutes "$minutes_each" --seed "$RANDOM"
  set -- --minutes "$minutes_each" --seed "$RANDOM"
fi

check "real sequences keep the invariants" raftsman-operator --cluster operator "$@"
