# shellcheck shell=sh disable=SC2154,SC2013
# One machine with sshd, in namespaces of its own. Prints `ready`, and runs until its standard input is closed.
# Variables: name, number, dir (this machine's files), lab (shared files), tools (see scripts/sshd.sh), cgroup,
# workstation (path of the network namespace with the bridge), forwarding (sshd's AllowTcpForwarding).
set -eu
PATH=/usr/sbin:/usr/bin:/sbin:/bin

if [ $# = 0 ]; then
  awk '$3 ~ /^cgroup2?$/ { print $2, $3, $4 }' /proc/self/mounts >"$dir/hierarchies"
  while read -r path type options; do
    mkdir -p "$path/$cgroup"
    if [ "$type" = cgroup ] && [ -f "$path/cpuset.cpus" ]; then
      for file in cpuset.cpus cpuset.mems; do cat "$path/$file" >"$path/$cgroup/$file"; done
    fi
    echo $$ >"$path/$cgroup/cgroup.procs"
  done <"$dir/hierarchies"
  exec unshare --cgroup sh "$0" rooted
elif [ "$1" = rooted ]; then
  # A v2 cgroup that has processes cannot delegate controllers.
  for path in $(awk '$2 == "cgroup2" { print $1 }' "$dir/hierarchies"); do
    mkdir -p "$path/$cgroup/init"
    echo $$ >"$path/$cgroup/init/cgroup.procs"
  done
  exec unshare --net --mount --uts --ipc --pid --fork --kill-child sh "$0" isolated
fi

hostname "$name"
ip link add eth0 type veth peer name "$name" netns "$workstation"
nsenter --net="$workstation" ip link set "$name" master bridge up
ip link set lo up
ip link set eth0 up
ip address add "10.0.0.$number/24" dev eth0
ip address add "192.0.2.$number/24" dev eth0
# The workstation has no other link, so this leads nowhere.
ip route add default via 192.0.2.254

mount -t proc proc /proc
umount --recursive --lazy /sys/fs/cgroup
grep -q '^/sys/fs/cgroup ' "$dir/hierarchies" || mount -t tmpfs tmpfs /sys/fs/cgroup
while read -r path type options; do
  mkdir -p "$path"
  mount -t "$type" -o "$options" "$type" "$path"
done <"$dir/hierarchies"

cd "$dir"
[ -d etc ] && first_boot=no || first_boot=yes
mkdir -p etc etc.work usr usr.work local lib log
mount -t overlay -o "lowerdir=/etc,upperdir=$dir/etc,workdir=$dir/etc.work" overlay /etc
mount -t overlay -o "lowerdir=$tools/usr:/usr,upperdir=$dir/usr,workdir=$dir/usr.work" overlay /usr
mount --bind local /usr/local
mount --bind lib /var/lib
mount --bind log /var/log
mount -t tmpfs -o mode=755 tmpfs /run
mount --make-rshared /

# From here on, all writes go to the mounts above.
[ "$first_boot" = no ] ||
  rm -rf /etc/raftsman /etc/systemd/system/raftsman*.service* /usr/bin/raftsman /etc/resolv.conf /etc/sudo.conf /etc/machine-id
mkdir -p /run/sshd /run/systemd/system /etc/systemd/system /etc/pam.d /etc/ssh /usr/local/bin
install "$lab/systemctl" /usr/local/bin/systemctl
printf '#!/bin/sh\ntail -n 10 /var/log/raftsman.log\n' >/usr/local/bin/journalctl
chmod +x /usr/local/bin/journalctl
# OpenSSL hashes a binary on standard input at least twice as fast. One machine keeps coreutils, so that it is tested.
if [ "$name" != n5 ] && command -v openssl >/dev/null; then
  cat >/usr/local/bin/sha256sum <<'END'
#!/bin/sh
[ $# = 0 ] || exec /usr/bin/sha256sum "$@"
sum=$(openssl dgst -sha256 -r) && echo "${sum%% *}  -"
END
  chmod 755 /usr/local/bin/sha256sum
fi
echo "127.0.0.1 localhost $name" >/etc/hosts
echo "nameserver 192.0.2.254" >/etc/resolv.conf
printf '%032d\n' "$number" >/etc/machine-id
printf '%s:*:%s:%s::/var/lib:/bin/sh\n' root 0 0 sshd 100 100 admin 1000 1000 guest 1001 1001 >/etc/passwd
printf '%s\n' 'auth required pam_deny.so' 'account required pam_permit.so' 'session required pam_permit.so' >/etc/pam.d/sudo
printf '%s\n' 'Defaults secure_path=/usr/local/bin:/usr/sbin:/usr/bin' 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers
chmod 440 /etc/sudoers
install -m 644 "$lab/client.pub" /etc/ssh/authorized_keys
cat >/etc/ssh/sshd_config <<END
HostKey $lab/host
AuthorizedKeysFile /etc/ssh/authorized_keys
AllowTcpForwarding $forwarding
# The default, sntrup761, takes most of the CPU time of a short connection.
KexAlgorithms curve25519-sha256
END
/usr/sbin/sshd -E /var/log/sshd.log
while [ ! -s /run/sshd.pid ]; do sleep 0.02; done
echo ready
cat >/dev/null
