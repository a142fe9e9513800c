#!/usr/bin/env bash
# Runs a command in a new network namespace that has no link to the machine's network. Run as root.
#
#   scripts/isolate.sh [OPTION...] COMMAND...
#     --cluster NAME       use the namespace in which an earlier command left the local cluster NAME
#     --forward IP:PORT    relay this TCP address to the server that has it outside the namespace
#     --expose             afterwards, let this machine connect to the hosts of a cluster that the command leaves
#   scripts/isolate.sh --check    succeed if the caller is in such a namespace
#
# A caller that is already isolated stays in its namespace. Files, mounts and cgroups are the machine's, so cluster names must
# be unique on the machine. If the command leaves a local cluster, the namespace lasts until `raftsman down` removes that.
set -euo pipefail

# shellcheck source=packages.sh
. "$(dirname "${BASH_SOURCE[0]}")/packages.sh"

# A bridge without ports. It provides the address and the default route that programs expect of a machine.
uplink=isolated0
uplink_address=198.19.255.1

fail() { echo "isolate.sh: $*" >&2; exit 1; }
is_isolated() { grep -q "^ *$uplink:" /proc/self/net/dev; }
inside() { nsenter --net="/proc/$$/fd/$namespace" "$@"; }

# Opens a new namespace as the file descriptor $namespace.
create_namespace() {
  local holder
  read -r holder < <(exec unshare --net sh -c 'echo $$; exec sleep 60') || fail "failed to create a network namespace"
  exec {namespace}<"/proc/$holder/ns/net"
  kill "$holder"

  inside ip -batch - <<END
link set lo up
link add $uplink type bridge
address add $uplink_address/32 dev $uplink
link set $uplink arp off up
route add default dev $uplink
END

  # With forwarding already on, raftsman keeps no record of this namespace in /run.
  inside sh -ec 'echo 1 >/proc/sys/net/ipv4/ip_forward; echo 0 >/proc/sys/net/ipv4/icmp_ratemask'

  # Isolation does not depend on these rules. They make DNS lookups and image pulls fail at once instead of timing out.
  inside nft --file - <<END
table ip isolated {
  chain refuse {
    meta l4proto tcp counter reject with tcp reset
    counter reject
  }
  chain output { type filter hook output priority 100; oifname "$uplink" jump refuse; }
  chain forward { type filter hook forward priority 100; oifname "$uplink" jump refuse; }
}
END
}

# start_relay IP:PORT: connects the two namespaces through a Unix socket.
start_relay() {
  local address=$1 host=${1%:*} port=${1##*:} listen=TCP4-LISTEN socket=$sockets/${#relays[@]}
  local deadline=$((SECONDS + 30))
  if [[ $host == \[* ]]; then listen=TCP6-LISTEN; fi
  inside ip address replace "${host//[][]/}" dev lo || fail "--forward $address: expected IP:PORT"

  # In sessions of their own, because the command may still need them after Ctrl-C.
  setsid setpriv --pdeathsig TERM socat "UNIX-LISTEN:$socket,fork" "TCP:$address" &
  relays+=($!)
  nsenter --net="/proc/$$/fd/$namespace" setsid setpriv --pdeathsig TERM \
    socat "$listen:$port,bind=$host,reuseaddr,fork" "UNIX-CONNECT:$socket" &
  relays+=($!)

  until [ -S "$socket" ] && [ -n "$(inside ss --no-header --listening --tcp src "$address")" ]; do
    [ $SECONDS -lt $deadline ] || fail "--forward $address: the relay did not start"
    sleep 0.05
  done
}

# shellcheck disable=SC2317 # Called by a trap.
stop_relays() {
  local relay
  for relay in "${relays[@]}"; do kill -- "-$relay" 2>/dev/null || true; done
  rm -rf "$sockets"
}

# Copies the destinations of the machine's routes, so that a cluster chooses ranges that are free there too.
reserve_machine_ranges() {
  ip -4 route show type unicast | awk -v uplink=$uplink '/^[0-9]/ { print "route replace", $1, "dev", uplink }' | inside ip -batch -
}

# expose_cluster NAME: gives the machine a port on the cluster's bridge, with an address that no host uses. The hosts' default
# route still ends in the namespace, and the port disappears with it.
expose_cluster() {
  local port=$1-ext gateway prefix
  gateway=$(inside ip -4 -brief address show dev "$1-br" | awk '{ print $3 }')
  prefix=${gateway%.*}

  if { ip route show match "$prefix.0/24"; ip route show root "$prefix.0/24"; } | grep -v '^default' >/dev/null; then
    echo "isolate.sh: cluster $1 is not exposed, because this machine already has a route for $prefix.0/24" >&2
    return
  fi

  ip link add "$port" up type veth peer name "$port" netns "$1-br"
  ip address add "$prefix.2/24" dev "$port"
  inside ip link set "$port" master "$1-br" up
}

# Pins the namespace under the name of each cluster's bridge, which is among the names that `raftsman down` removes.
keep_clusters() {
  local bridge name
  for bridge in $(inside ip -brief link show type bridge | awk '$1 ~ /-br$/ { print $1 }'); do
    name=${bridge%-br}
    if [ -e "/run/netns/$bridge" ] || ! compgen -G "/run/netns/$name-[mn][0-9]*" >/dev/null; then continue; fi

    # shellcheck disable=SC2016 # The inner shell expands these.
    inside sh -c 'ip netns attach "$0" $$' "$bridge"
    if $expose; then expose_cluster "$name"; fi
    echo "isolate.sh: cluster $name is still running; run commands in its namespace with: scripts/isolate.sh --cluster $name COMMAND..." >&2
  done
}

cluster=
expose=false
forwards=()
while [[ ${1:-} == -* ]]; do
  case $1 in
  -h | --help) sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; exit ;;
  --check) is_isolated; exit ;;
  --expose) expose=true; shift; continue ;;
  --cluster) cluster=${2:?--cluster needs a name} ;;
  --forward)
    [[ ${2:-} =~ ^([0-9.]+|\[[0-9a-fA-F:.]+\]):[0-9]+$ ]] || fail "--forward ${2:-}: expected IP:PORT"
    forwards+=("$2")
    ;;
  *) fail "unknown option $1; see scripts/isolate.sh --help" ;;
  esac
  shift 2
done
[ $# -gt 0 ] || fail "no command given; see scripts/isolate.sh --help"

if [ -z "$cluster" ] && is_isolated; then exec "$@"; fi
[ "$(id -u)" = 0 ] || fail "must run as root, to create a network namespace"
hash ip nft 2>/dev/null || install_packages iproute2 nftables >&2

if [ -n "$cluster" ]; then
  [ -e "/run/netns/$cluster-br" ] || fail "no isolated command has left a cluster named $cluster"
  exec {namespace}<"/run/netns/$cluster-br"
else
  create_namespace
  if $expose; then reserve_machine_ranges; fi
fi

if [ ${#forwards[@]} -gt 0 ]; then
  hash socat 2>/dev/null || install_packages socat >&2
  sockets=$(mktemp -d)
  relays=()
  trap stop_relays EXIT
  for address in "${forwards[@]}"; do start_relay "$address"; done
fi

# A proxy is unreachable, and clients would send it their requests for the cluster.
unset {http,https,all,no}_proxy {HTTP,HTTPS,ALL,NO}_PROXY
export CARGO_NET_OFFLINE=true

# The command is a job, so that traps run while it does. Bash would make a job ignore SIGINT and read from /dev/null.
nsenter --net="/proc/$$/fd/$namespace" env --default-signal=INT,QUIT setpriv --pdeathsig TERM -- "$@" <&0 &
job=$!
for signal in HUP INT TERM; do
  # shellcheck disable=SC2064 # Each trap has its own signal.
  trap "interrupted=true; kill -$signal $job 2>/dev/null || true" $signal
done

interrupted=true
while $interrupted; do
  interrupted=false
  status=0
  wait $job || status=$?
done

keep_clusters
exit "$status"
