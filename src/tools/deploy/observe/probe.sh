# shellcheck shell=sh disable=SC2154
# Prints facts about this host, one `key value` per line. See host.rs for the variables.
fact() { printf '%s %s\n' "$1" "$2"; }
file() { if [ -f "$2" ]; then fact "$1" "$(base64 <"$2" | tr -d '\n')"; fi; }
flag() { if (shift; "$@") >/dev/null 2>&1; then fact "$1" yes; fi; }
free_kib() {
  dir=$1
  while [ ! -d "$dir" ]; do dir=$(dirname "$dir"); done
  df -Pk "$dir" | awk 'NR == 2 { print $4 }'
}
inspect() {
  if [ -d "$1" ]; then
    fact path "d - $1"
  elif [ -f "$1" ] && sum=$(sha256sum <"$1"); then
    flags=f
    [ ! -x "$1" ] || flags=${flags}x
    if grep -q -e '-----BEGIN ' "$1"; then flags=${flags}p; fi
    fact path "$flags ${sum%% *} $1"
  fi
}
# feature NAME MODULE SYMBOL: loaded, loadable, or built in. Without a symbol table, absence cannot be proved.
feature() {
  [ -d "/sys/module/$2" ] || modprobe -n "$2" 2>/dev/null || [ ! -r /proc/kallsyms ] || grep -q " $3" /proc/kallsyms ||
    fact missing-feature "$1"
}

for tool in awk base64 df find flock ip sha256sum stat; do
  command -v $tool >/dev/null || { echo "the command $tool is not installed" >&2; exit 1; }
done
fact time "$(date +%s)"
fact architecture "$(uname -m)"
fact kernel "$(uname -r)"
fact restic "$(restic version 2>/dev/null | awk '{ print $2; exit }')"
# Not /etc/machine-id, which cloned machines share.
fact machine "$(cat /proc/sys/kernel/random/boot_id) $(readlink /proc/self/ns/net)"
grep -qw overlay /proc/filesystems || feature overlayfs overlay ovl_
feature nf_tables nf_tables nft_do_chain
feature veth veth veth_
for controller in cpu memory pids; do
  grep -qsw $controller /sys/fs/cgroup/cgroup.controllers ||
    awk -v name=$controller '$1 == name && $2 != 0 && $4 == 1 { found = 1 } END { exit !found }' /proc/cgroups 2>/dev/null ||
    fact missing-feature "the cgroup controller $controller"
done
ip -o address show | awk '{ sub("/.*", "", $4); print "address", $4 }'
cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | awk '$4 == "0A" { sub(".*:", "", $2); print "listening", $2 }'
cat /proc/net/udp /proc/net/udp6 2>/dev/null | awk '$4 == "07" { sub(".*:", "", $2); print "bound-udp", $2 }'
cat /proc/net/tcp /proc/net/tcp6 /proc/net/udp /proc/net/udp6 2>/dev/null |
  awk '$2 ~ /^0+:/ { sub(".*:", "", $2); print "on-all-addresses", $2 }'
fact data-free "$(free_kib "$data_dir")"
fact binary-free "$(free_kib "$binary")"

ip -o address show | awk '$2 != "lo" { print "on-link", $4 }'

if grep -qs 1 /sys/fs/selinux/enforce; then
  # The kernel accepts only contexts that are valid in the loaded policy.
  printf unconfined_u:unconfined_r:unconfined_t:s0 2>/dev/null >/sys/fs/selinux/context || fact is-confined yes
fi
existing=$data_dir
while [ ! -d "$existing" ]; do existing=$(dirname "$existing"); done
file_system=$(stat -f -c %T "$existing")
case $file_system in
nfs* | cifs | smb* | msdos | exfat) fact data-defect "is on $file_system, which overlayfs cannot write to" ;;
esac

# raftsman closes its data directory to all other users.
if [ -d "$data_dir" ] && [ "$(stat -L -c %a:%u "$data_dir")" != 700:0 ]; then
  for entry in "$data_dir"/* "$data_dir"/.[!.]*; do
    case ${entry##*/} in
    backups | images | local | log-store | lost+found | manifests | node | owner.json | pki | store) ;;
    *) [ ! -e "$entry" ] || [ "$entry" = "$config_dir" ] || fact foreign-data "$(printf %s "$entry" | tr -c '[:print:]' '?')" ;;
    esac
  done
fi

# What `raftsman reset` keeps, such as backups and local volumes, does not count.
for entry in "$data_dir/node/pods" "$data_dir"/store/* "$data_dir"/store/.[!.]*; do
  if [ -e "$entry" ] && [ "${entry##*/}" != lost+found ]; then
    fact has-data yes
    break
  fi
done
file config "$config"
file deployed-settings "$deployed_settings"
file unit "$unit"
file deployed-unit "$deployed_unit"
# A host that joined with a token keeps its keys with its data. A reset may have left only backup.key here.
pki=$config_dir/pki
[ -f "$pki/ca.crt" ] || [ -f "$pki/ca.key" ] || pki=$data_dir/pki
file ca "$pki/ca.crt"
file certificate "$pki/host.crt"
flag has-ca-key test -f "$pki/ca.key"
flag has-formed test -f "$pki/masters.json"
# A supervisor's arguments name its pod's directory.
if cat /proc/[0-9]*/cmdline 2>/dev/null | tr '\0' '\n' | awk -v pods="$data_dir/node/" '
  previous == "pod-supervisor" && index($0, pods) == 1 { found = 1 } { previous = $0 } END { exit !found }'; then
  fact has-running-pods yes
fi
flag restart-pending test -e "$restart_pending"
[ ! -d "$manifests" ] || (cd "$manifests" && find . -type f ! -name '.*' -exec sha256sum {} +) | sed 's/^/manifest /'

[ -f "$binary" ] || [ -f "$unit" ] || binary=$packaged_binary
if [ -f "$binary" ]; then
  fact binary "$binary"
  fact binary-sha256 "$(checksum "$binary")"
  fact binary-version "$("$binary" --version 2>/dev/null || true)"
fi

if [ -d /run/systemd/system ] && command -v systemctl >/dev/null; then
  fact has-systemd yes
  flag is-enabled systemctl is-enabled raftsman
  fact state "$(systemctl show --property ActiveState --value raftsman)"
  process=/proc/$(systemctl show --property MainPID --value raftsman)/exe
  if [ -e "$process" ]; then
    fact running-sha256 "$(checksum "$process")"
    fact running-version "$("$process" --version 2>/dev/null | head -n 1)"
  fi
fi
