#!/usr/bin/env bash
# Stage "deploy": changes to a running cluster over SSH, and its removal. The arguments name the changes to make, in
# order: taints files proxy rollback vip roles paths skipped destroy.
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

[ $# -eq 0 ] || export RAFTSMAN_ACTIONS="$*"
run_lanes e2e changes
