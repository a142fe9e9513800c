#!/usr/bin/env bash
# Under constant requests, the VM gets the new package, and `raftsman deploy` upgrades and restarts the three hosts.
# This covers the package and systemd; `scripts/test.sh upgrade` checks the mixed states and the rollback.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

pids=$(container_pids)
ids=$(container_ids)
request_timeout=30
start_load node-port request "$(gateway_node_port)"
start_load load-balancer request

process=$(unit_property MainPID)
install_package current.deb >/dev/null
expect_equal "the process after the package's upgrade" "$(unit_property MainPID)" "$process"

SECONDS=0
deploy
figure "raftsman deploy, upgrade of three hosts: $SECONDS s"
guest "test /proc/$(unit_property MainPID)/exe -ef /usr/bin/raftsman" || fail "the VM does not run the new package's binary"
for number in "${peers[@]}"; do
  # shellcheck disable=SC2016
  on_host "192.0.2.$number" 'cat "/proc/$(systemctl show --property MainPID --value raftsman)/exe"' | cmp -s - "$raftsman" ||
    fail "192.0.2.$number does not run the new binary"
done
expect_equal "the unit's type" "$(unit_property Type)" notify
wait_for_recovery

expect_equal "the containers' processes" "$(container_pids)" "$pids"
expect_equal "the containers" "$(container_ids)" "$ids"
expect_no_failures node-port "requests to the VM's NodePort during the upgrade"
expect_no_failures load-balancer "requests to the Ingress address during the upgrade"
