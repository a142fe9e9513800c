# The lane vm: an amd64 machine with systemd. Its steps run on this machine, and reach it over SSH.
# shellcheck shell=bash disable=SC2034,SC2154
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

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
  install_packages curl jq python3 perl iproute2 util-linux e2fsprogs openssh-client openssl systemd debian-archive-keyring
  install_kubectl || fail "the tests require kubectl"
  "$repo/scripts/images.sh" "$images" busybox mariadb tomcat-sample
  [ -n "${RAFTSMAN:-}" ] || RAFTSMAN=$("$repo/scripts/build.sh" --optimized)
  [ -n "${RAFTSMAN_PREVIOUS:-}" ] || RAFTSMAN_PREVIOUS=$("$repo/scripts/old_binary.sh")
  "$repo/scripts/sshd.sh" "$sshd_tools"
  unpack_tools qemu-system-x86 mmdebstrap dnsmasq-base
  build_rootfs
  create_ssh_keys
  configure_rootfs
  create_disk "$rootfs"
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
report_guest() {
  if is_running qemu; then
    on_lan timeout 240 ssh -F "$state/ssh_config" "root@$guest_address" bash <"$suite/guest/report.sh" >"$state/report.log" 2>&1
  fi
}

prepare_step() { is_running qemu || run_step boot; }

# Each step is a process on the VM's LAN. A proxy would be unreachable there.
execute_step() (
  cd "$state" && on_lan env --unset={http,https,all}_proxy --unset={HTTP,HTTPS,ALL}_PROXY bash "$suite/steps/$1.sh" </dev/null
)

run() {
  local file
  select_steps "$@"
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
  run_steps "${steps[@]}"
  [ $# != 0 ] || cat "$state/figures"
}

main() {
  case ${1:-} in
  '') run ;;
  --keep) keep=yes; run "${@:2}" ;;
  ssh) on_lan ssh -F "$state/ssh_config" "root@$guest_address" "${@:2}" ;;
  off) power_cut ;;
  clean) [ ! -d "$state" ] || remove ;;
  *) usage >&2; exit 2 ;;
  esac
}
