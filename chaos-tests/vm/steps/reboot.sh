#!/usr/bin/env bash
# Pods stop gracefully while DNS and volumes work, everything unmounts, and the same pods run after the boot.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

# set_node_grace SECONDS: for the next start.
set_node_grace() { guest "sed -i 's/\(nodeGraceSeconds:\).*/\1 $1/' /etc/raftsman/config.yaml; sync"; }

# With the default, the agent connects later than the grace period after the boot, which must evict nothing.
set_node_grace 5
uids=$(pod_uids)
in_pod bare ': >/data/events'

SECONDS=0
shut_down_and_restart
figure "shutdown, with a pod that takes 32 s to stop: $SECONDS s"
SECONDS=0
wait_for_ssh
wait_for_recovery
figure "boot after a reboot to the first response through the Ingress: $SECONDS s"
wait_for "the bare pod" pod_network_works bare

expect_equal "what the pod recorded" "$(in_pod bare 'cat /data/events')" "prestop cluster-dns=ok upstream-dns=ok
term cluster-dns=ok upstream-dns=ok"
expect_equal "the pods" "$(pod_uids)" "$uids"
expect_clean_shutdown
set_node_grace 90
