# The emulated machine: Debian's arm64 kernel, BusyBox and Bash. It has no network device.
# shellcheck shell=bash disable=SC2154

# The kernel depends on an initramfs generator, and this is the smallest. With NVMe and ext4 built in, it boots without one.
guest_packages=(linux-image-cloud-arm64 tiny-initramfs kmod bash busybox)
guest_base=$cross_cache/guest
arm64_images=${images%/}-arm64

machine_dir=$cross_cache/machine
guest_root=$machine_dir/root
disk=$machine_dir/disk.img
console_log=$machine_dir/console.log
step_log=$machine_dir/steps.log

# create_root BINARY IMAGE...
create_root() {
  local binary=$1 image
  shift
  unpack_arm64_packages "$guest_base" "${guest_packages[@]}"

  rm -rf --one-file-system "$machine_dir"
  mkdir -p "$machine_dir"
  cp -a "$guest_base" "$guest_root"
  depmod --basedir "$guest_root" "$(ls "$guest_root/lib/modules")"

  mkdir -p "$guest_root"/{dev,proc,sys,run,tmp,var/lib/raftsman}
  echo 'root:x:0:0::/root:/bin/bash' >"$guest_root/etc/passwd"
  echo '127.0.0.1 localhost' >"$guest_root/etc/hosts"
  touch "$guest_root/etc/resolv.conf"

  install "$binary" "$guest_root/usr/bin/raftsman"
  for image in "$@"; do
    install -D -m 644 "$arm64_images/$image.tar" "$guest_root/images/$image.tar"
  done
  (cd "$repo" && cp -r --parents chaos-tests/arm64 chaos-tests/vm/lib/common.sh "$guest_root")
}

# run_machine STEP...: boots the machine, which runs the steps and powers off.
run_machine() {
  local kernel_arguments=(
    root=/dev/nvme0n1 rootwait rw console=ttyAMA0 panic=-1
    # Hardening is expensive to emulate.
    norandmaps mitigations=off init_on_alloc=0 cryptomgr.notests lsm=yama audit=0
    init=/chaos-tests/arm64/guest/init.sh "RAFTSMAN_VM_TIMEOUT=$timeout" -- "$@"
  )
  mke2fs -q -t ext4 -d "$guest_root" "$disk" 12G >/dev/null

  # The Cortex-A72 has only the ARMv8.0 instructions, which are all that the binary may require. With -icount, the guest's
  # clock advances a nanosecond per instruction, so that slow emulation does not trip raftsman's timeouts.
  timeout --foreground --verbose $((($# + 4) * timeout)) setpriv --pdeathsig KILL qemu-system-aarch64 \
    -machine virt -accel tcg,tb-size=1024 -cpu cortex-a72 -icount shift=0 -m 3072 -nodefaults -nic none -display none -no-reboot \
    -kernel "$guest_base"/boot/vmlinuz-* -append "${kernel_arguments[*]}" -serial "file:$console_log" \
    -drive "file=$disk,format=raw,if=none,id=disk,cache=unsafe" -device nvme,drive=disk,serial=1 \
    -chardev "stdio,id=steps,logfile=$step_log" -device virtio-serial-pci -device virtconsole,chardev=steps </dev/null ||
    fail "QEMU failed or timed out; see $console_log"
}

# Keeps the logs.
remove_machine() { rm -rf --one-file-system "$guest_root" "$disk"; }
