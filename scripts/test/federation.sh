#!/usr/bin/env bash
# Stage "federation": the end-to-end lane "helm".
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

# Each step creates these clusters for itself.
use_clusters helm-fed helm-fed-2 helm-fed-3
run_lanes helm helm
