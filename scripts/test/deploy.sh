#!/usr/bin/env bash
# Stage "deploy": changes to a running cluster over SSH, and its removal. The arguments select steps by words.
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

step_words=("$@")
run_lanes e2e changes
