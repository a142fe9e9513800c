#!/usr/bin/env bash
# What containers get from a host with systemd, systemd-resolved and real devices.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

environment=$(in_pod bare 'env; tr "\0" "\n" </proc/1/environ')
expect_match "a container's environment" "$environment" '^KUBERNETES_SERVICE_HOST='
expect_no_match "a container's environment" "$environment" '^(NOTIFY_SOCKET|INVOCATION_ID|JOURNAL_STREAM)='

expect_match "the host's resolv.conf" "$(guest cat /etc/resolv.conf)" '^search \.$'
resolv_conf=$(in_pod bare 'cat /etc/resolv.conf')
expect_match "a pod's resolv.conf" "$resolv_conf" '^search default.svc.cluster.local svc.cluster.local cluster.local$'

k apply -f "$suite/manifests/one-shot-pods.yaml" >/dev/null
wait_for "the pods to finish" holds '[.items[].status.phase | select(. == "Succeeded" or . == "Failed")] | length == 2' pods -l app=one-shot
expect_equal "a privileged container of user 1000" "$(k logs privileged)" 1000
expect_match "a lookup with dnsPolicy Default" "$(k logs host-dns)" "^Address: $router\$"
k delete -f "$suite/manifests/one-shot-pods.yaml" >/dev/null
