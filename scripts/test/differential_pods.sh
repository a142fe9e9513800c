#!/usr/bin/env bash
# Stage "differential-pods": the same pods on a kubelet with containerd and on raftsman.
# See chaos-tests/differential/README.md.
set -euo pipefail

# shellcheck source=common.sh
. scripts/test/common.sh

cluster=diff-pods
directory=$(mktemp -d)

clean_up() {
  local status=$?
  trap '' INT TERM
  "$RAFTSMAN" down --name $cluster >/dev/null || status=1
  jobs -pr | xargs -r kill
  wait
  rm -rf "$directory"
  exit "$status"
}
trap clean_up EXIT

kubeconfigs=("$directory/kubernetes/admin.kubeconfig" "/var/lib/raftsman/$cluster/admin.kubeconfig")

python3 -B chaos-tests/differential/pod_images.py "$RAFTSMAN_IMAGES/busybox.tar" "$directory/images"
images=("$directory"/images/*.tar)

chaos-tests/differential/peer.sh "$directory/kubernetes" &
await_start "$directory" test -s "${kubeconfigs[0]}"
chaos-tests/differential/pod_peer.sh "$directory/kubelet" "${kubeconfigs[0]}" "$RAFTSMAN_IMAGES/pause.tar" "${images[@]}" &

"$RAFTSMAN" down --name $cluster >/dev/null
"$RAFTSMAN" up --name $cluster --masters 1 --nodes 1 --no-sample "${images[@]/#/--image=}" >/dev/null
for kubeconfig in "${kubeconfigs[@]}"; do
  await_start "$directory" kubectl --kubeconfig "$kubeconfig" wait node/n1 --for=condition=Ready
done

read -ra options <<<"${DIFFERENTIAL_OPTIONS:-}"
# Debian's Python, for its YAML module.
/usr/bin/python3 -B -u chaos-tests/differential/pods.py "${kubeconfigs[@]}" "$directory/pods" "${options[@]}"
