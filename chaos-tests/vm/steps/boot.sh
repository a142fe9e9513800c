#!/usr/bin/env bash
# Powers the VM on. The runner starts this step whenever the VM is off.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

power_on
wait_for_ssh
wait_for "the boot" has_booted
if has_kvm; then mode=KVM; else mode="emulated CPU"; fi
figure "boot ($mode): $SECONDS s"
note "$(guest 'uname -r; systemctl --version' | sed -n 1,2p | paste -s)"
expect_equal "the cgroup file system" "$(guest stat -f -c %T /sys/fs/cgroup)" cgroup2fs
