#!/usr/bin/env bash
# `raftsman deploy` upgrades the three hosts under constant requests. The new package then takes over in the VM.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

expect_new_binary() {
  expect_equal "the running binary" "$(guest "readlink /proc/$(unit_property MainPID)/exe")" "$1"
  expect_equal "the unit's type" "$(unit_property Type)" notify
  expect_equal "the unit file" "$(unit_property UnitFileState)" enabled
}

pids=$(container_pids)
ids=$(container_ids)
grep -q '^ssh:' cluster.yaml || echo 'ssh: { user: admin, configFile: ssh_config }' >>cluster.yaml
request_timeout=30
start_load node-port request "$(gateway_node_port)"
start_load load-balancer request

SECONDS=0
deploy
figure "raftsman deploy, upgrade of three hosts: $SECONDS s"
expect_new_binary /usr/local/bin/raftsman

install_package current.deb >/dev/null
guest 'test ! -e /usr/local/bin/raftsman; systemctl restart raftsman'
expect_new_binary /usr/bin/raftsman
wait_for_recovery

expect_equal "the containers' processes" "$(container_pids)" "$pids"
expect_equal "the containers" "$(container_ids)" "$ids"
expect_no_failures node-port "requests to the VM's NodePort during the upgrade"
expect_no_failures load-balancer "requests to the Ingress address during the upgrade"
