# Two more hosts on the VM's LAN, for a quorum. They are the namespaces of the SSH lab, with a real sshd and a
# stand-in for systemctl, because three emulated machines would need more CPU than a small build machine has.
# shellcheck shell=bash disable=SC2154,SC2034

declare -A peers=([m2]=12 [m3]=13)
peer_scripts=$repo/chaos-tests/src/lab/ssh
sshd_tools=${RAFTSMAN_SSHD:-$HOME/.cache/raftsman/sshd}

# start_peer NAME: the peer runs until the FIFO NAME.input is closed, which a daemon holds open.
start_peer() {
  local name=$1
  cp "$peer_scripts/systemctl.sh" "$state/systemctl"
  mkdir "$state/$name"
  mkfifo "$state/$name.input"
  # shellcheck disable=SC2016
  setsid --fork sh -c 'echo $$ >"$0.pid"; exec tail -f /dev/null "$0.pid" -n 0 >"$0.input"' "$state/$name" </dev/null >/dev/null 2>&1
  env name="$name" number="${peers[$name]}" dir="$state/$name" lab="$state" tools="$sshd_tools" cgroup="$lan_name-$name" \
    workstation="/run/netns/$lan_name" forwarding=yes \
    setsid --fork sh "$peer_scripts/machine.sh" <"$state/$name.input" >"$state/$name.log" 2>&1
  wait_for "the host $name" grep -x ready "$state/$name.log"
}

peer_cgroups() { find /sys/fs/cgroup -maxdepth 2 -type d -name "$lan_name-m[23]"; }

remove_peer_cgroups() {
  local cgroup
  for cgroup in $(peer_cgroups); do
    # A frozen pod cannot exit under cgroup v1.
    find "$cgroup" -name freezer.state -exec sh -c 'echo THAWED >"$0"' {} \;
    find "$cgroup" -depth -type d -exec rmdir {} +
  done
  [ -z "$(peer_cgroups)" ]
}

stop_peers() {
  local name
  for name in "${!peers[@]}"; do kill_daemon "$name"; done
  wait_for "the other hosts to exit" remove_peer_cgroups
}
