#!/usr/bin/env bash
# Stage "differential-gateway": the same HTTP exchanges through nginx and the gateway.
# See chaos-tests/differential/README.md.
set -euo pipefail

read -ra options <<<"${DIFFERENTIAL_OPTIONS:-}"
# Debian's Python, for its YAML module.
exec /usr/bin/python3 -B -u chaos-tests/differential/gateway.py nginx "$RAFTSMAN" "${options[@]}"
