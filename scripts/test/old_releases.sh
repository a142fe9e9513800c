#!/usr/bin/env bash
# Stages "upgrade" and "formats": the end-to-end lane that the argument names, with the binaries of earlier releases.
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

# Each step creates this cluster for itself.
use_clusters e2e-up
run_lanes e2e "$1"
