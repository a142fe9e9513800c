# Fetches and starts QEMU. Requires scripts/packages.sh.
# shellcheck shell=bash disable=SC2154

tools=$cache/$lane-tools

# unpack_tools PACKAGE...
unpack_tools() { unpack_packages "$tools" "$@"; }

# with_tools COMMAND...: runs a command that may be among the unpacked tools.
with_tools() { PATH=$tools/usr/bin:$tools/usr/sbin:$PATH LD_LIBRARY_PATH=$tools/usr/lib/x86_64-linux-gnu "$@"; }

has_kvm() { [ -w /dev/kvm ] && grep -Eqw 'vmx|svm' /proc/cpuinfo; }

# Hardening is expensive to emulate: with random addresses, QEMU translates each process's code anew.
without_hardening=(norandmaps mitigations=off init_on_alloc=0 cryptomgr.notests)

# A daemon with a port on the LAN.
configure_amd64() {
  qemu=(qemu-system-x86_64 -machine 'q35,sata=off,smbus=off' -daemonize -pidfile "$state/qemu.pid")
  kernel=$rootfs/vmlinuz
  command_line=(ro console=ttyS0 loglevel=4)
  devices=(
    -device virtio-rng-pci
    -netdev 'tap,id=lan,ifname=tap0,script=no,downscript=no' -device "virtio-net-pci,netdev=lan,mac=$guest_mac,romfile="
  )

  if has_kvm; then
    qemu+=(-accel kvm -cpu host -smp 2)
    return
  fi

  qemu+=(-accel 'tcg,tb-size=1024' -cpu Westmere -smp 1)
  # Each instruction takes 4 ns on the guest's clock, however long it takes to emulate.
  [ -z "${RAFTSMAN_VM_SLOW_CLOCK:-}" ] || qemu+=(-icount shift=2)

  command_line+=("${without_hardening[@]}" randomize_kstack_offset=off no_timer_check)
  # A later argument cannot undo audit=0, which would hide SELinux's denials.
  [ $# != 0 ] || command_line+=(lsm=apparmor audit=0)
}

# Runs in the foreground, for at most `time_limit` seconds. A second console goes to standard output and steps.log.
configure_arm64() {
  # The Cortex-A72 has only the ARMv8.0 instructions, which are all that the binary may require. With -icount, the guest's
  # clock advances a nanosecond per instruction, so that slow emulation does not trip raftsman's timeouts.
  qemu=(
    timeout --foreground --verbose "$time_limit" setpriv --pdeathsig KILL
    qemu-system-aarch64 -machine virt -accel 'tcg,tb-size=1024' -cpu cortex-a72 -icount shift=0 -no-reboot
  )
  kernel=$(echo "$rootfs"/boot/vmlinuz-*)
  command_line=(rw console=ttyAMA0 panic=-1 "${without_hardening[@]}" lsm=yama audit=0)
  devices=(-nic none -chardev "stdio,id=steps,logfile=$state/steps.log" -device virtio-serial-pci -device 'virtconsole,chardev=steps')
}

# start_qemu amd64|arm64 [KERNEL_ARGUMENT...]
#
# The kernels have NVMe and ext4 built in, so they need no initramfs. A power cut kills only QEMU, so this machine's page cache can
# stand in for the disk: cache=unsafe.
start_qemu() {
  local architecture=$1 modules=$tools/usr/lib/x86_64-linux-gnu/qemu
  shift

  # The architecture's function sets these.
  local qemu kernel command_line devices
  "configure_$architecture" "$@"
  command_line=(root=/dev/nvme0n1 rootwait "${command_line[@]}" "$@")

  # If another QEMU is installed, the modules and firmware that both share were not unpacked.
  [ -d "$modules" ] || modules=${modules#"$tools"}
  QEMU_MODULE_DIR=$modules with_tools "${qemu[@]}" \
    -L "$tools/usr/share/qemu" -L "$tools/usr/share/seabios" -L /usr/share/qemu -L /usr/share/seabios \
    -m 3072 -nodefaults -display none -kernel "$kernel" -append "${command_line[*]}" \
    -chardev "file,id=console,path=$state/console.log,append=on" -serial chardev:console \
    -drive "file=$state/disk.img,format=raw,if=none,id=disk,cache=unsafe" -device nvme,drive=disk,serial=1 "${devices[@]}"
}
