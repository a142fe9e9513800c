#!/usr/bin/env bash
# Stage "dashboard": the page's sources. Vitest gives up on a worker that gets no CPU time, so this is no background stage.
set -euo pipefail

# shellcheck source=common.sh
. scripts/test/common.sh

if command -v npm >/dev/null && node --eval 'process.exit(Number(process.versions.node.split(".")[0]) >= 26 ? 0 : 1)'; then
  check dashboard scripts/dashboard.sh
else
  skip "dashboard: npm and Node.js 26 or later are required"
fi
