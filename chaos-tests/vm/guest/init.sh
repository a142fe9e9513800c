#!/bin/bash
# The arm64 guest's PID 1: runs the steps that its arguments name until one fails, and powers off.
set -euo pipefail
export PATH=/usr/sbin:/usr/bin HOME=/root

busybox mount -t proc proc /proc
busybox --install -s /usr/bin
trap 'poweroff -f' EXIT

mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs tmpfs /run
mount -t devtmpfs devtmpfs /dev
ln -s /proc/self/fd /dev/fd
hostname arm64
ip link set lo up

# The steps have their own console, so that the kernel's messages do not break their lines.
modprobe --all virtio_pci virtio_console
until stty -F /dev/hvc0 >/dev/null 2>&1; do sleep 0.1; done
exec </dev/null >/dev/hvc0 2>&1
stty -F /dev/hvc0 -onlcr

# shellcheck source=../lib/arm64.sh
. "${0%/*}/../lib/arm64.sh"
# shellcheck source=../lib/runner.sh
. "$suite/lib/runner.sh"

# Through a pipe, because raftsman would animate its progress on a terminal.
run_script() { bash "$1" 2>&1 | cat; }

prepare_step() { :; }
execute_step() { run_script "$suite/steps/arm64/$1.sh"; }

# A failed step ends only the subshell.
(run_steps "$@") || run_script "$suite/guest/report.sh"
