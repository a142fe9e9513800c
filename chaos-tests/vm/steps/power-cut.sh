#!/usr/bin/env bash
# A power cut during writes loses none that was acknowledged. A start that hangs does not hold up the next boot.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

write() {
  curl -fsS --max-time 10 --cacert raftsman-pki/ca/ca.crt -H "Authorization: Bearer $token" -H 'Content-Type: application/json' \
    --data '{"metadata": {"name": "'"$(attempt)"'"}}' "https://$guest_address:6443/api/v1/namespaces/$namespace/configmaps"
}

namespace=writes-$EPOCHSECONDS
k create namespace "$namespace" >/dev/null
k -n "$namespace" create serviceaccount writer >/dev/null
k -n "$namespace" create rolebinding writer --clusterrole=edit --serviceaccount="$namespace:writer" >/dev/null
token=$(k -n "$namespace" create token writer)
uids=$(pod_uids)

# The start waits for this file, which the boot removes.
guest 'mkdir -p /etc/systemd/system/raftsman.service.d; cd /etc/systemd/system/raftsman.service.d
  printf "%s\n" "[Service]" "ExecStartPre=sh -c \"until test -e /run/proceed; do sleep 2; done\"" >hang.conf; sync'

start_load writes write
wait_for "30 writes" has_successes writes 30
power_cut
stop_load writes

power_on
wait_for_ssh
wait_for "multi-user.target while raftsman is starting" has_booted
wait_for "the unit to begin its start" guest 'systemctl show --value --property SubState raftsman | grep -x start-pre'
guest 'touch /run/proceed; rm -r /etc/systemd/system/raftsman.service.d'
SECONDS=0
wait_for_recovery
figure "start of the unit after a power cut to the first response through the Ingress: $SECONDS s"
guest systemctl daemon-reload

acknowledged=$(sed -n 's/^ok //p' writes.results | sort)
stored=$(k -n "$namespace" get configmaps -o json | jq -r '.items[].metadata.name' | sort)
expect_equal "acknowledged writes that are missing" "$(comm -23 <(echo "$acknowledged") <(echo "$stored"))" ""
figure "power cut: $(count_results writes ok) writes acknowledged, none lost"
wait_for "the bare pod" pod_network_works bare
expect_equal "the pods" "$(pod_uids)" "$uids"
