#!/usr/bin/env bash
# A pod on the VM writes to a replicated volume, which grows while it is in use.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

size_in_pod() { in_pod writer-0 'df -Pm /data' | awk 'END { print $2 }'; }

# After `upgrade`, the three hosts are there.
if ! is_running m2; then
  for name in "${!peers[@]}"; do start_peer "$name"; done
  install_package current.deb >/dev/null
  cp "$suite/manifests/three-nodes.yaml" cluster.yaml
  deploy
  "$raftsman" image load "$images/busybox.tar"
fi

k apply --validate=false -f "$suite/manifests/volume-writer.yaml" >/dev/null
wait_for "the writer" are_ready 1 pods -l app=writer
wait_for "the first row" guest test -s "$acknowledged_log"
expect_no_match "the volume process's log" "$(guest cat /var/lib/raftsman/node/volume-process/log)" 'grant CAP_'

writer=$(writer_id)
size=$(size_in_pod)
k patch pvc rows -p '{"spec": {"resources": {"requests": {"storage": "384Mi"}}}}' >/dev/null
wait_for "the claim's new capacity" holds '.status.capacity.storage == "384Mi"' pvc rows

grown=$(size_in_pod)
[ "$grown" -gt $((size + 100)) ] || fail "the file system grew from $size to $grown MiB, though its claim grew by 128 MiB"
expect_equal "the writer's container" "$(writer_id)" "$writer"
expect_no_lost_row
figure "expansion of a replicated volume in use: from $size to $grown MiB"
