#!/usr/bin/env bash
# Stage "differential": the same requests to kube-apiserver and raftsman.
# See chaos-tests/differential/README.md for DIFFERENTIAL_OPTIONS.
set -euo pipefail

# shellcheck source=common.sh
. scripts/test/common.sh

directory=$(mktemp -d)
trap 'jobs -pr | xargs -r kill; wait; rm -rf "$directory"' EXIT

# kube-apiserver first tries an update on its cached object. If that is stale, the response has that attempt's warnings too.
chaos-tests/differential/peer.sh "$directory/kubernetes" --watch-cache=false &
"$RAFTSMAN" up --api-only --dir "$directory/raftsman" --controllers=none --service-cluster-ip-range=10.96.0.0/16 &

kubeconfigs=("$directory"/{kubernetes,raftsman}/admin.kubeconfig)
for kubeconfig in "${kubeconfigs[@]}"; do await_start "$directory" test -s "$kubeconfig"; done

read -ra options <<<"${DIFFERENTIAL_OPTIONS:-}"
# Debian's Python, for its YAML module.
check "differential: api" /usr/bin/python3 -B -u chaos-tests/differential/main.py "${kubeconfigs[@]}" "${options[@]}" |
  tee "$STAGE_DIR/log"
record 0 0 "$(grep -ac '^skipped ' "$STAGE_DIR/log")"
