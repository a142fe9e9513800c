#!/usr/bin/env bash
# Stage "networks": the tutorial on four networks, and a cloud provider. The arguments select steps by words.
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

step_words=("$@")
run_lanes e2e networks
