#!/usr/bin/env bash
# Stage "pod-faults": the end-to-end lane of that name. RAFTSMAN_ACTIONS chooses among: refusals network processes volumes
# renewals agent explore disabled, and last removal.
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

# The lane creates this cluster.
use_clusters faults-pod
run_lanes faults pod-faults
