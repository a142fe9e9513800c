#!/usr/bin/env bash
# Stage "federation": the end-to-end lane "helm". RAFTSMAN_ACTIONS chooses among: unknown-cluster release-5 release-15
# release-60 undo drift nodes.
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

# The lane creates these clusters.
use_clusters helm-fed helm-fed-2 helm-fed-3
run_lanes helm helm
