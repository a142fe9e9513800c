# Runs in a container, and writes what it sees to /out/report. pod_state.py reads the sections.
# shellcheck shell=dash

PATH=/bin
format='%n|%A %u:%g %t,%T'

section() { printf '\n==> %s <==\n' "$1"; }

files() {
  local file
  for file in "$@"; do
    if [ -f "$file" ]; then set -- "$@" "$file"; fi
    shift
  done
  echo
  head -v -c 100000 "$@"
}

report() {
  section process
  echo "umask|$(umask)"
  echo "cwd|$(pwd -P)"
  echo "hostname|$(hostname)"
  echo "init|$([ $$ -eq 1 ] && echo yes)"
  echo "descriptors|$(echo /proc/self/fd/*)"

  section files
  stat -c "$format" / . /dev /dev/* /dev/pts/* /etc/hosts /etc/hostname /etc/resolv.conf /image /image/* /run /tmp
  find /mnt /run/secrets -exec stat -c "$format" {} +

  section streams
  stat -L -c "$format" /proc/$$/fd/0 /proc/$$/fd/1 /proc/$$/fd/2

  section contents
  find /mnt /image /run/secrets -type f ! -name token ! -name ca.crt -exec grep -H '' {} +

  cd /proc/$$ && files status environ cmdline mountinfo oom_score_adj
  cd /etc && files hosts hostname resolv.conf
  cd /proc/sys && files net/ipv4/ip_unprivileged_port_start net/ipv4/ping_group_range net/ipv4/ip_local_port_range \
    net/ipv4/tcp_keepalive_time kernel/shm_rmid_forced kernel/domainname
  cd /sys/fs/cgroup && files cpu/cpu.shares cpu/cpu.cfs_quota_us memory/memory.limit_in_bytes memory/memory.memsw.limit_in_bytes \
    memory/memory.swappiness pids/pids.max devices/devices.list cpu.weight cpu.max memory.max memory.swap.max memory.oom.group pids.max
}

# In a pipeline, so that this shell's own streams stay as they were.
report 2>/dev/null | cat >/out/report
echo "to standard output"
