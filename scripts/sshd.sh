#!/usr/bin/env bash
# Unpacks sshd, sudo and what they need into DIR, for the end-to-end test of `raftsman deploy`. They are not installed,
# because that would start an SSH server on this machine.
#
#   scripts/sshd.sh [DIR]      default: $RAFTSMAN_SSHD, or ~/.cache/raftsman/sshd
set -euo pipefail

dir=${1:-${RAFTSMAN_SSHD:-$HOME/.cache/raftsman/sshd}}
[ ! -d "$dir/usr" ] || exit 0

mkdir -p "$dir"
work=$(mktemp -d "$(realpath "$dir")/download.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"

# Downloads the packages that this machine lacks.
download() {
  local missing
  missing=$(apt-get install --simulate --no-install-recommends openssh-server sudo | awk '$1 == "Inst" { print $2 }') || return
  # shellcheck disable=SC2086
  [ -z "$missing" ] || apt-get download -qq -o APT::Sandbox::User=root $missing
}
download 2>/dev/null || { apt-get update -qq && download; }

mkdir -p root/usr
shopt -s nullglob
for package in *.deb; do
  dpkg -x "$package" root
done
# Older packages still have files in /lib, which is a link into /usr.
[ ! -d root/lib ] || cp -a root/lib root/usr
mv root/usr ..
