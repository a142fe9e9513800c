# shellcheck shell=sh disable=SC2154
# Prints `ADDRESS MAC` for each of $addresses that answers ARP or neighbor discovery. Firewalls often drop pings, but not these.
for address in $addresses; do
  device=$(ip -o route get "$address" | sed -n 's/.* dev \([^ ]*\).*/\1/p')
  ip neighbor delete "$address" dev "$device" 2>/dev/null || true
  # An iproute2 without `use` needs a packet to start the resolution.
  ip neighbor replace "$address" dev "$device" use nud none 2>/dev/null || bash -c 'echo >"/dev/udp/$0/9"' "$address"
done
# The kernel repeats its request after one second.
sleep 1.2
ip neighbor show nud reachable | awk '$4 == "lladdr" { print $1, $5 }'
