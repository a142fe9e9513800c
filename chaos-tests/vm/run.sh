#!/usr/bin/env bash
# Tests raftsman on a Debian machine under QEMU. Run it as root, through scripts/test.sh. See README.md beside this file.
#
#   scripts/test.sh vm                   run all steps on a new VM, then remove it
#   scripts/test.sh vm --keep [STEP...]  run these steps (default: all) on the kept VM or a new one, and keep it
#   scripts/test.sh vm ssh [COMMAND]     run a command in the kept VM
#   scripts/test.sh vm off               cut the kept VM's power; the next step boots it
#   scripts/test.sh vm clean             remove the kept VM
# shellcheck source=lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/all.sh"

all_steps=(install deploy pods app_armor service network firewall reboot power-cut clock removal rpm archive docker-firewall selinux nfs sample container
  previous-release upgrade quorum volume volume-upgrade volume-reboot volume-memory)

# package_binary NAME BINARY: writes NAME.deb, NAME.rpm, NAME.tar.gz and NAME-install.sh.
package_binary() {
  local format
  "$repo/scripts/package.sh" --program "$2" --out "$state/dist" >/dev/null
  for format in deb rpm tar.gz; do
    mv "$state"/dist/*."$format" "$state/$1.$format"
  done
  mv "$state/dist/install.sh" "$state/$1-install.sh"
  rm -r "$state/dist"
}

# add_package NAME FILE: takes a .deb or packages a binary, as NAME.deb, and unpacks it into the directory NAME.
add_package() {
  if [[ $2 == *.deb ]]; then
    dpkg -x "$2" "$state/$1"
    # Only the current version is installed in the other formats.
    [ "$1" != current ] || package_binary "$1" "$state/$1/usr/bin/raftsman"
    cp "$2" "$state/$1.deb"
  else
    package_binary "$1" "$2"
    dpkg -x "$state/$1.deb" "$state/$1"
  fi
}

create() {
  local image
  install_packages curl jq python3 perl iproute2 util-linux e2fsprogs openssh-client openssl systemd debian-archive-keyring
  install_kubectl || fail "the tests require kubectl"
  for image in busybox pause mariadb tomcat-sample; do
    [ -f "$images/$image.tar" ] || "$repo/scripts/images.sh" "$images" "$image"
  done
  [ -n "${RAFTSMAN:-}" ] || RAFTSMAN=$("$repo/scripts/build.sh" --optimized)
  [ -n "${RAFTSMAN_PREVIOUS:-}" ] || RAFTSMAN_PREVIOUS=$("$repo/scripts/old_binary.sh")
  "$repo/scripts/sshd.sh" "$sshd_tools"
  unpack_tools
  build_rootfs
  create_ssh_keys
  create_disk
  create_lan
  # The guest boots while the packages are built.
  run_step boot &
  add_package current "$RAFTSMAN"
  ln -s current/usr/bin/raftsman "$raftsman"
  add_package previous "$RAFTSMAN_PREVIOUS"
  wait $!
  figure "binary: $("$raftsman" --version)"
}

remove() {
  power_cut
  stop_peers
  remove_lan
  rm -rf --one-file-system "$state"
}

# Has a time limit, because the guest may hang.
query_guest() { on_lan timeout 120 ssh -F "$state/ssh_config" "root@$guest_address" "$@" || true; }

save_logs() {
  local logs
  logs=$(mktemp -d -t raftsman-vm.XXXXXX)
  cp "$state"/*.log "$state"/*.results "$logs" 2>/dev/null || true
  if is_running qemu; then
    query_guest journalctl --no-pager --lines 1000 >"$logs/journal.log"
    # The hosts of a local cluster do not write to the journal.
    query_guest 'tail -n 300 /var/lib/{raftsman,containers/storage/volumes/cluster/_data}/local/*/log 2>/dev/null' >"$logs/local-hosts.log"
  fi
  echo "The logs are in $logs." >&2
}

finish() {
  local status=$?
  [ $status = 0 ] || save_logs
  [ -n "$keep" ] || remove
  exit $status
}

# Each step is a process on the VM's LAN. A proxy would be unreachable there.
run_step() {
  local start=$SECONDS
  printf '\n== %s (%s s)\n' "$1" "$SECONDS"
  (cd "$state" && on_lan env --unset={http,https,all}_proxy --unset={HTTP,HTTPS,ALL}_PROXY bash "$suite/steps/$1.sh" </dev/null) ||
    fail "step $1"
  echo "ok  $1, $((SECONDS - start)) s"
}

run() {
  local steps=("$@") step file
  [ $# != 0 ] || steps=("${all_steps[@]}")
  for step in "${steps[@]}"; do
    [ -f "$suite/steps/$step.sh" ] || fail "unknown step $step; the steps are: ${all_steps[*]}"
  done
  for file in ${RAFTSMAN:+"$RAFTSMAN"} ${RAFTSMAN_PREVIOUS:+"$RAFTSMAN_PREVIOUS"}; do
    [ -f "$file" ] || fail "$file does not exist: RAFTSMAN and RAFTSMAN_PREVIOUS must name a binary or a .deb"
  done
  if [ ! -d "$state" ]; then
    [ ! -e "/run/netns/$lan_name" ] ||
      fail "another VM uses the network namespace $lan_name: run \`scripts/test.sh vm clean\` with its RAFTSMAN_VM_CACHE"
    mkdir -p "$state"
    # A VM that is only half created is of no use to keep.
    trap 'wait; save_logs; remove' EXIT
    create
  elif [ -z "$keep" ]; then
    fail "a VM is kept or in use in $state: remove it with \`scripts/test.sh vm clean\`"
  fi
  trap finish EXIT
  for step in "${steps[@]}"; do
    is_running qemu || run_step boot
    run_step "$step"
  done
  printf '\n== passed (%s s)\n' "$SECONDS"
  [ $# != 0 ] || cat "$state/figures"
}

[ "$(id -u)" = 0 ] || fail "must run as root: the tests create a network namespace and a root file system"
[ "$(uname -m)" = x86_64 ] || fail "the VM tests run only on x86-64"
[[ $cache == /* ]] || fail "RAFTSMAN_VM_CACHE must be an absolute path, not $cache"
keep=
case ${1:-} in
'') run ;;
--keep) keep=yes; run "${@:2}" ;;
ssh) on_lan ssh -F "$state/ssh_config" "root@$guest_address" "${@:2}" ;;
off) power_cut ;;
clean) [ ! -d "$state" ] || remove ;;
*) sed -n '4,8s/^# //p' "${BASH_SOURCE[0]}" >&2; exit 2 ;;
esac
