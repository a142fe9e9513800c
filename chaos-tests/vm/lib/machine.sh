# The machine of the lane vm, and its LAN: a bridge in a network namespace that has no other link.
# shellcheck shell=bash disable=SC2154

on_lan() { nsenter --net="/run/netns/$lan_name" "$@"; }

# is_running NAME: whether the daemon of this PID file is alive. Its command line tells it from a process that reuses the PID.
is_running() { [ -s "$state/$1.pid" ] && grep -qsF "$state/" "/proc/$(cat "$state/$1.pid")/cmdline"; }

# A killed process loses its command line before it closes its files, such as QEMU's tap device. It may then stay a zombie.
has_live_thread() { grep -qs '^State:.[^ZX]' "/proc/$1"/task/*/status; }

kill_daemon() {
  local pid
  if is_running "$1"; then
    pid=$(cat "$state/$1.pid")
    kill -KILL "$pid"
    while has_live_thread "$pid"; do sleep 0.1; done
  fi

  rm -f "$state/$1.pid"
}

create_lan() {
  ip netns add "$lan_name"
  on_lan ip -batch - <<END
link set lo up
link add bridge type bridge
address add $router/24 dev bridge
link set bridge up
tuntap add tap0 mode tap
link set tap0 master bridge up
END
  # The lease must survive the clock's jumps.
  with_tools on_lan dnsmasq --conf-file=/dev/null --user=root --pid-file="$state/dnsmasq.pid" --interface=bridge --bind-interfaces \
    --no-resolv --no-hosts --local=/#/ --address="/router.example/$router" \
    --leasefile-ro --dhcp-range="$router,static" --dhcp-host="$guest_mac,$guest_address,infinite"
}

remove_lan() {
  kill_daemon dnsmasq
  [ ! -e "/run/netns/$lan_name" ] || ip netns delete "$lan_name"
}

create_ssh_keys() {
  ssh-keygen -q -t ed25519 -N '' -f "$state/client"
  ssh-keygen -q -t ed25519 -N '' -f "$state/host"
  echo "192.0.2.* $(cat "$state/host.pub")" >"$state/known_hosts"
  cat >"$state/ssh_config" <<END
UserKnownHostsFile $state/known_hosts
IdentityFile $state/client
IdentitiesOnly yes
IdentityAgent none
BatchMode yes
END
}

# on_host ADDRESS COMMAND: runs a shell command as root. Commands share a connection, because a login takes the guest seconds.
on_host() {
  ssh -F "$state/ssh_config" -o ConnectTimeout=30 -o ServerAliveInterval=15 -o ServerAliveCountMax=8 \
    -o ControlMaster=auto -o ControlPath="$state/%h.sock" -o ControlPersist=300 "root@$1" "set -e; ${*:2}"
}

guest() { on_host "$guest_address" "$@"; }

# upload FILE PATH [ADDRESS]
upload() { on_host "${3:-$guest_address}" "cat >$2" <"$1"; }

close_ssh_connections() {
  local socket
  for socket in "$state"/*.sock; do
    ssh -F /dev/null -O exit -o ControlPath="$socket" any 2>/dev/null || rm -f "$socket"
  done
}

power_on() { start_qemu amd64 ${kernel_arguments:+"$kernel_arguments"}; }

power_cut() {
  kill_daemon qemu
  close_ssh_connections
}

wait_for_ssh() { wait_for "SSH" guest true; }
has_booted() { guest systemctl is-active multi-user.target; }

console_count() { grep -ac -- "$1" "$state/console.log" || true; }
console_count_exceeds() { [ "$(console_count "$1")" -gt "$2" ]; }

# Returns once the kernel has restarted the machine.
shut_down_and_restart() {
  local marker='reboot: Restarting system' before
  before=$(console_count "$marker")
  previous_boot=$(guest 'tr -d - </proc/sys/kernel/random/boot_id; systemd-run --quiet --no-block systemctl reboot')
  close_ssh_connections
  wait_for "the shutdown" console_count_exceeds "$marker" "$before"
}

# What a host may leave behind in the guest's kernel, without counters and lifetimes.
host_state() {
  guest 'ip -brief link | cut -d" " -f1; ip -brief -4 address; ip -4 route show table all; ip -4 rule; ip -6 rule; ip netns
    nft list tables | grep raftsman || true
    iptables-save | grep raftsman || true
    grep -E "raftsman|kubelet" /proc/1/mounts || true
    find /sys/fs/cgroup -type d -path "*raftsman*"
    ps -e -o args | grep -E "^[^ ]*(raftsman|httpd|sleep)" || true'
}

expect_clean_shutdown() {
  local journal
  journal=$(guest journalctl --boot="$previous_boot" --lines 400 --output cat _PID=1)
  expect_match "the journal of the shutdown" "$journal" '^Unmounted .*/var/lib/raftsman/node/pods\.$'
  expect_no_match "the journal of the shutdown" "$journal" 'Failed unmounting|raftsman.service: .*(timed out|Killing process)|ordering cycle'
}
