# The guests' packages, root file systems and disks.
# shellcheck shell=bash disable=SC2154

debian_release=trixie
# The lane vm: Debian with systemd, its own kernel, and the network and firewall managers that servers run.
guest_packages=(
  linux-image-cloud-amd64 tiny-initramfs kmod e2fsprogs
  systemd systemd-sysv systemd-resolved udev dbus libpam-systemd linux-sysctl-defaults apparmor
  iproute2 nftables ufw firewalld network-manager
  openssh-server sudo procps curl libelf1t64 nfs-kernel-server
  iptables selinux-policy-default policycoreutils
  rpm podman crun netavark aardvark-dns
)
# The lane arm64: the kernel depends on an initramfs generator, and this is the smallest.
arm64_guest_packages=(linux-image-cloud-arm64 tiny-initramfs kmod bash busybox)
rootfs=$cache/$lane-rootfs

debian_mirror() {
  # shellcheck disable=SC2016
  apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | sed -n 1p
}

# Does nothing if the cached root file system has the same packages.
build_rootfs() {
  local wanted="$debian_release ${guest_packages[*]}" mirror
  [ "$(cat "$rootfs.packages" 2>/dev/null)" != "$wanted" ] || return 0
  [ -n "$(debian_mirror)" ] || apt-get update -qq
  mirror=$(debian_mirror)
  [ -n "$mirror" ] || fail "this machine's apt configuration has no Debian mirror to build the guest from"
  rm -rf --one-file-system "$rootfs" "$rootfs.packages"
  with_tools unshare --mount mmdebstrap --mode=root --variant=apt --include="${guest_packages[*]}" \
    --keyring=/usr/share/keyrings/debian-archive-keyring.gpg --dpkgopt=force-unsafe-io --dpkgopt=path-exclude=/usr/share/{doc,locale}/'*' \
    "$debian_release" "$rootfs" "$mirror"
  # The guest's own dpkg must sync as on any machine.
  rm "$rootfs/etc/dpkg/dpkg.cfg.d/99mmdebstrap"
  echo "$wanted" >"$rootfs.packages"
}

configure_rootfs() {
  local etc=$rootfs/etc generator
  echo m1 >"$etc/hostname"
  printf '%s\n' '127.0.0.1 localhost' '127.0.1.1 m1' >"$etc/hosts"
  echo '/dev/nvme0n1 / ext4 defaults 0 0' >"$etc/fstab"
  printf '%s\n' '[Match]' 'Name=en*' '[Network]' 'DHCP=ipv4' >"$etc/systemd/network/10-lan.network"
  ln -sf ../run/systemd/resolve/stub-resolv.conf "$etc/resolv.conf"
  # The VM has no mirror.
  : >"$etc/apt/sources.list"

  grep -q '^admin:' "$etc/passwd" || useradd --prefix "$rootfs" --password '*' --home-dir / --shell /bin/bash admin
  echo 'admin ALL=(ALL) NOPASSWD: ALL' >"$etc/sudoers.d/admin"
  install -m 644 "$state/client.pub" "$etc/ssh/authorized_keys"
  install -m 600 "$state/host" "$etc/ssh/vm_host_key"
  printf '%s\n' 'HostKey /etc/ssh/vm_host_key' 'AuthorizedKeysFile /etc/ssh/authorized_keys' 'LoginGraceTime 0' \
    'PerSourcePenalties no' >"$etc/ssh/sshd_config.d/vm.conf"

  systemctl --quiet --root "$rootfs" enable systemd-networkd systemd-resolved
  systemctl --quiet --root "$rootfs" disable NetworkManager firewalld nfs-server nfs-client.target nfs-blkmap rpcbind.{service,socket}
  mkdir -p "$etc/systemd/system.conf.d"
  printf '%s\n' '[Manager]' "DefaultTimeoutStartSec=$timeout" >"$etc/systemd/system.conf.d/vm.conf"
  # The rest saves emulated CPU time: first-boot jobs, timers, user managers and the AppArmor profiles of desktop programs.
  printf '%032d\n' 11 >"$etc/machine-id"
  touch "$etc/.updated" "$rootfs/var/.updated"
  systemctl --quiet --root "$rootfs" mask {apt-daily,apt-daily-upgrade,dpkg-db-backup,e2scrub_all,fstrim}.timer \
    e2scrub_reap.service user@.service getty.target modprobe@{configfs,drm,efi_pstore,fuse}.service \
    {dev-hugepages,dev-mqueue,sys-kernel-config,sys-kernel-debug,sys-kernel-tracing,sys-fs-fuse-connections}.mount systemd-binfmt.service
  mkdir -p "$etc/systemd/system-generators"
  for generator in "$rootfs"/usr/lib/systemd/system-generators/*; do
    [[ $generator == *fstab* ]] || ln -sf /dev/null "$etc/systemd/system-generators/${generator##*/}"
  done
  find "$etc/apparmor.d" -maxdepth 1 -type f -delete

  # On a saturated CPU, the message of the day and a logind session take longer than `deploy` waits for sshd.
  sed -i '/pam_motd/d' "$etc/pam.d/sshd"
  sed -i '/user = admin/d; /pam_systemd/i session [success=1 default=ignore] pam_succeed_if.so quiet user = admin' "$etc/pam.d/common-session"
}

# create_arm64_root DIR: Bash, BusyBox and this suite. The packages are only unpacked, because their maintainer scripts would need
# an emulator that is registered with this machine's kernel. Requires scripts/cross.sh.
create_arm64_root() {
  local root=$1
  unpack_arm64_packages "$rootfs" "${arm64_guest_packages[@]}"
  cp -a "$rootfs" "$root"
  depmod --basedir "$root" "$(ls "$root/lib/modules")"

  mkdir -p "$root"/{dev,proc,sys,run,tmp,var/lib/raftsman}
  echo 'root:x:0:0::/root:/bin/bash' >"$root/etc/passwd"
  echo '127.0.0.1 localhost' >"$root/etc/hosts"
  touch "$root/etc/resolv.conf"

  (cd "$repo" && cp -r --parents chaos-tests/vm "$root")
}

# create_disk DIR
create_disk() { mke2fs -q -t ext4 -d "$1" "$state/disk.img" 12G >/dev/null; }

# on_disk COMMAND: runs a shell command in the file system of a VM that is off. That is much faster than an emulated CPU.
on_disk() {
  ! is_running qemu || fail "the VM is using its disk"

  mkdir -p "$state/mount"
  # shellcheck disable=SC2016 # The inner shell expands these.
  unshare --mount sh -ec 'mount -o loop "$0/disk.img" "$0/mount"; chroot "$0/mount" sh -ec "$1"; umount "$0/mount"' "$state" "$1"
}
