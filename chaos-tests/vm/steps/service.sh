#!/usr/bin/env bash
# Restarting and stopping the unit leaves containers running, and an invalid configuration fails it for good.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

pids=$(container_pids)
ids=$(container_ids)
start_load node-port request "$(gateway_node_port)"

SECONDS=0
guest systemctl restart raftsman
figure "systemctl restart: $SECONDS s"
k get --raw /livez >/dev/null || fail "the unit was active before the API was served"
wait_for_recovery

guest systemctl stop raftsman
expect_equal "the result of a stop" "$(unit_property Result)" success
expect_equal "the containers while the unit is stopped" "$(container_pids)" "$pids"

guest 'cp -p /etc/raftsman/config.yaml /root/; echo "misspelled: true" >>/etc/raftsman/config.yaml'
! guest systemctl start raftsman 2>/dev/null || fail "systemctl start succeeded with an invalid configuration"
expect_equal "the exit status" "$(unit_property ExecMainStatus)" 78
expect_equal "the unit's state" "$(unit_property SubState)" failed
expect_equal "the number of restarts" "$(unit_property NRestarts)" 0
expect_match "the unit's status" "$(unit_property StatusText)" misspelled
guest 'mv /root/config.yaml /etc/raftsman/; systemctl start raftsman'

wait_for_recovery
wait_for "the pod network" pod_network_works bare
expect_equal "the containers' processes" "$(container_pids)" "$pids"
expect_equal "the containers" "$(container_ids)" "$ids"
expect_no_failures node-port "requests to the gateway's NodePort while the unit restarts, stops and fails"
