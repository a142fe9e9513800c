#!/usr/bin/env bash
# The node opens ufw for its pods. It reports firewalld, and recovers once that is configured.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

pod_cidr=10.244.0.0/16
blocked='any(.status.conditions[]; .type == "NetworkUnavailable" and .status == "True" and .reason == "ForwardingBlocked")'
tainted='any(.spec.taints[]?; .key == "node.kubernetes.io/network-unavailable")'

ufw_accepts_pods() { guest "iptables -S INPUT | grep 'raftsman: DNS'; iptables -S FORWARD | grep 'raftsman: pods'"; }

# Only the ports of the manual are opened.
guest "sed -i s/^IPV6=yes/IPV6=no/ /etc/default/ufw; ufw allow proto tcp to any port 22,6443:6445; ufw --force enable" >/dev/null
SECONDS=0
wait_for "the node's iptables rules" ufw_accepts_pods
wait_for "the pod network under ufw" pod_network_works bare
wait_for_application
figure "ufw enable to working DNS and Ingress: $SECONDS s"
guest 'ufw --force disable' >/dev/null

guest 'cat >/etc/firewalld/zones/public.xml; systemctl start firewalld' <<END
<zone><service name="ssh"/><port port="6443-6445" protocol="tcp"/><forward/></zone>
END
wait_for "the condition and the taint" holds "($blocked) and ($tainted)" node m1
message=$(k get node m1 -o jsonpath='{.status.conditions[?(@.type=="NetworkUnavailable")].message}')
expect_match "the condition's message" "$message" "firewalld.*$pod_cidr"
guest "firewall-cmd --zone=trusted --add-source=$pod_cidr" >/dev/null
SECONDS=0
wait_for "the taint to clear" holds "($blocked) or ($tainted) | not" node m1
figure "firewalld configured to taint cleared: $SECONDS s"
wait_for "the pod network under firewalld" pod_network_works bare
wait_for_application
guest systemctl stop firewalld
