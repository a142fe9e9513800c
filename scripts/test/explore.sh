#!/usr/bin/env bash
# Stage "explore": `raftsman chaos explore` finds planted weaknesses, and passes the repaired applications. The arguments select
# applications (fsync) or versions (fsync-weak). Scenarios and reports stay in EXPLORE_REPORTS. Runs in parallel need different
# names in EXPLORE_CLUSTER, such as explore1 and explore2.
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

export EXPLORE_REPORTS=${EXPLORE_REPORTS:-$HOME/.cache/raftsman/explore}
cluster=${EXPLORE_CLUSTER:-explore}

# /usr/bin/psql is a Perl wrapper, which is slow to start.
for directory in /usr/lib/postgresql/*/bin; do PATH=$directory:$PATH; done

# Each step creates this cluster for itself.
use_clusters "$cluster"
step_words=("$@")
run_lanes "$cluster" explore
echo "reports: $EXPLORE_REPORTS"
