#!/usr/bin/env bash
# The kernel enforces the default AppArmor profile, also on a node where an earlier version loaded other rules.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

manifest=$suite/manifests/app-armor.yaml

save_output() { k logs app-armor -c "$1" >"app-armor-$1.log"; }

# results CONTAINER KIND: the container's output lines of that kind, joined.
results() { sed -n "s/^$2 //p" "app-armor-$1.log" | xargs; }

# As after an upgrade, the agent starts while a different profile has the default profile's name.
guest "echo 'profile raftsman-default flags=(attach_disconnected) { file, capability, network, signal, ptrace, mount, umount, }' |
  apparmor_parser --replace --skip-cache"
guest systemctl restart raftsman
wait_for_recovery

k delete --ignore-not-found -f "$manifest" >/dev/null
k apply -f "$manifest" >/dev/null
wait_for "the pod to finish" holds '.status.phase | . == "Succeeded" or . == "Failed"' pod app-armor
for container in confined unconfined; do
  wait_for "the output of $container" save_output $container
done

expect_equal "the profile for Unconfined" "$(results unconfined profile)" unconfined
expect_equal "denied without a profile" "$(results unconfined denied)" ""

expect_equal "the profile for RuntimeDefault" "$(results confined profile)" "raftsman-default (enforce)"
expect_equal "allowed by the default profile" "$(results confined allowed)" \
  "unmount inspect-own signal-own write-file write-process write-shm-sysctl write-cgroup read-sysfs socket-inet"
expect_equal "denied by the default profile" "$(results confined denied)" \
  "mount inspect-host signal-host write-kernel-sysctl write-net-sysctl write-irq write-sysfs read-kcore read-securityfs socket-alg"

k delete -f "$manifest" >/dev/null
