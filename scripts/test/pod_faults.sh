#!/usr/bin/env bash
# Stage "pod-faults": the end-to-end lane of that name.
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

# Each step creates this cluster for itself.
use_clusters faults-pod
run_lanes faults pod-faults
