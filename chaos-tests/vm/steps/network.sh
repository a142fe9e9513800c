#!/usr/bin/env bash
# Other software removes routes, rules, addresses and nftables tables, and the node restores them.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

network_state() {
  guest 'ip -4 rule; ip -4 route show table all | grep -F 10. | grep -v "^\(local\|broadcast\)"; nft list tables | grep raftsman' | sort
}

is_restored() { diff <(network_state) - <<<"$before"; }

# disturb DESCRIPTION COMMAND: a transient unit runs the command, because it may interrupt SSH.
disturb() {
  local request_timeout=1 start
  guest "systemd-run --quiet --wait --collect sh -ec '$2'"
  start=$(now_ms)
  wait_for_application
  figure "$1, end of the command to the next response: $(($(now_ms) - start)) ms"
  wait_for "routes, rules and tables after $1" is_restored
  wait_for "the pod network after $1" pod_network_works bare
}

before=$(network_state)
link=$(guest ip -brief address show to "$guest_address" | cut -d' ' -f1)

disturb "restart of systemd-networkd" 'systemctl restart systemd-networkd'
disturb "restart of nftables" 'systemctl restart nftables'
disturb "link down and up" "ip link set $link down; sleep 2; ip link set $link up; /usr/lib/systemd/systemd-networkd-wait-online -4 -i $link"
disturb "switch to NetworkManager" "systemctl stop systemd-networkd.socket systemd-networkd; systemctl start NetworkManager
  nmcli connection add type ethernet ifname $link con-name lan ipv6.method link-local; nmcli connection up lan"
disturb "nmcli connection up" 'nmcli connection up lan'

# A pod that starts under NetworkManager gets an interface that it has not seen before.
k delete pods -l app=web >/dev/null
wait_for "a new web server" are_ready 1 pods -l app=web
wait_for_application
before=$(network_state)
disturb "switch to systemd-networkd" "systemctl stop NetworkManager; ip -4 address flush dev $link; systemctl start systemd-networkd
  /usr/lib/systemd/systemd-networkd-wait-online -4 -i $link"
