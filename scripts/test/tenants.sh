#!/usr/bin/env bash
# Stage "tenants": one tenant goes to its limits while another works. RAFTSMAN_SEED selects the generated objects.
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

# The step "tunnels" creates the other two clusters for itself.
use_clusters tenants tunnels tunnels-2
"$RAFTSMAN" up --name tenants --masters 1 --nodes 1 --gateway --no-sample --image-dir /nonexistent --image "$RAFTSMAN_IMAGES/busybox.tar"
run_lanes tenants tenants
