#!/usr/bin/env bash
# Installs the previous release by hand, on the VM and two more hosts, and starts the application.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

previous=$state/previous/usr/bin/raftsman

# copy_keys HOST ADDRESS
copy_keys() { tar -c -C "raftsman-pki/hosts/$1" . | on_host "$2" 'mkdir /etc/raftsman; tar -x -C /etc/raftsman'; }

cp "$suite/manifests/three-masters.yaml" cluster.yaml
"$previous" pki init -f cluster.yaml >/dev/null
copy_keys m1 "$guest_address"
install_package previous.deb >/dev/null

sed 's|/usr/bin/raftsman|/usr/local/bin/raftsman|' previous/lib/systemd/system/raftsman.service >peer.service
for name in "${!peers[@]}"; do
  address=192.0.2.${peers[$name]}
  start_peer "$name"
  copy_keys "$name" "$address"
  upload "$previous" /usr/local/bin/raftsman "$address"
  upload peer.service /etc/systemd/system/raftsman.service "$address"
  on_host "$address" 'chmod +x /usr/local/bin/raftsman
    systemctl daemon-reload; systemctl reenable --quiet raftsman; systemctl restart raftsman'
done
wait_for "three nodes" are_ready 3 nodes
start_application "$previous" 3
