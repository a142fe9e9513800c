#!/usr/bin/env bash
# The VM reboots as one of three masters, with pods that the previous release started. The others keep serving.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

write_through_peer() { k --server "https://192.0.2.${peers[m2]}:6443" annotate --overwrite service web "attempt=$(attempt)"; }

wait_for "the VM to lead" "$raftsman" members transfer m1
start_load writes write_through_peer
shut_down_and_restart
wait_for_application
expect_no_failures writes "API writes through another master while the leader shuts down"

SECONDS=0
wait_for_ssh
wait_for "the VM's master" k --server "https://$guest_address:6443" get --raw /readyz
wait_for_recovery
wait_for "the VM's gateway" request "$(gateway_node_port)"
wait_for "the web servers" are_ready 3 pods -l app=web
figure "boot to all pods Ready, as one of three masters: $SECONDS s"
expect_clean_shutdown
