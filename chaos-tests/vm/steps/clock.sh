#!/usr/bin/env bash
# The clock passes the expiry of each certificate, the manual's commands recover from it, and the CA is rotated.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

# New certificates are not yet valid on this machine, so the CLI runs in the guest.
cli() { guest "KUBECONFIG=raftsman-pki/admin.kubeconfig raftsman $*"; }
guest_file() { guest cat "/etc/raftsman/pki/$1"; }

# is_valid FILE: whether this certificate of the host is valid at the guest's time.
is_valid() {
  local certificate now
  certificate=$(guest_file "$1") && now=$(guest date +%s) &&
    openssl x509 -noout -checkend $((now - EPOCHSECONDS)) <<<"$certificate"
}

# is_signed_by CA: checks the certificate on standard input.
is_signed_by() { openssl verify -no_check_time -CAfile <(echo "$1") >/dev/null 2>&1; }

# set_clock DAYS: from today.
set_clock() {
  guest date --set "@$((EPOCHSECONDS + $1 * 86400))" >/dev/null
  SECONDS=0
}

# An exec needs the certificates of the administrator, the master and the node. The pod's token must have been renewed too.
pod_reaches_api() {
  local token
  token=$(cli exec bare -- cat /var/run/secrets/kubernetes.io/serviceaccount/token) &&
    guest "curl -fsS --cacert /etc/raftsman/pki/ca.crt -H 'Authorization: Bearer $token' https://$guest_address:6443/api"
}

recover() {
  wait_for "the host's certificate" is_valid host.crt
  guest cp raftsman-pki/admin.kubeconfig expired.kubeconfig
  cli pki renew-admin --ca-dir raftsman-pki/ca
  wait_for "a pod's token" pod_reaches_api
  wait_for_application
  figure "$1, until exec, a pod's token and the Ingress work: $SECONDS s"
  ! guest KUBECONFIG=expired.kubeconfig raftsman get nodes >/dev/null 2>&1 || fail "$1: the expired kubeconfig was accepted"
}

tar -c raftsman-pki | guest tar -x
pids=$(container_pids)
start_load node-port request "$(gateway_node_port)"

set_clock 370
recover "1 year later, while running"

guest systemctl stop raftsman
set_clock $((5 * 366))
expect_match "the host's certificate after 5 years" "$(is_valid host.crt || true)" 'Certificate will expire'
guest systemctl start raftsman
recover "5 years later, while stopped"

set_clock $((10 * 366 + 30))
wait_for "the CA's extension" is_valid ca.crt
recover "10 years later, while running"
expect_match "raftsman status" "$(cli status 2>&1)" 'rotate-ca'

previous_ca=$(guest_file ca.crt)
SECONDS=0
wait_for "the rotation" cli pki rotate-ca
wait_for "the retirement" cli pki retire-ca --ignore-clients
wait_for "a pod's token" pod_reaches_api
figure "rotate-ca and retire-ca: $SECONDS s"
certificate=$(guest_file host.crt)
current_ca=$(guest_file ca.crt)
is_signed_by "$current_ca" <<<"$certificate" || fail "the host's certificate is not signed by the new CA"
! is_signed_by "$previous_ca" <<<"$certificate" || fail "the host's certificate is still signed by the previous CA"
status=$(cli status 2>&1) || true
expect_match "raftsman status" "$status" 'Leader: m1'
expect_no_match "raftsman status" "$status" 'expire'

expect_equal "the containers' processes" "$(container_pids)" "$pids"
expect_no_failures node-port "requests to the gateway's NodePort through all expiries and the rotation"
