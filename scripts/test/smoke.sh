#!/usr/bin/env bash
# Stage "smoke": a local cluster runs the sample through a leader kill, a node loss and a restore.
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

use_clusters e2e-smoke
run_lanes e2e-smoke smoke
