#!/usr/bin/env bash
# Stage "smoke": a local cluster runs the sample through a leader kill, a node loss and a restore, and loses no row.
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

use_clusters e2e-smoke
run_lanes e2e-smoke smoke

if has_failures; then
  for kind in nodes pods pvc events; do
    KUBECONFIG=/var/lib/raftsman/e2e-smoke/admin.kubeconfig "$RAFTSMAN" get $kind -o wide || true
  done
fi
