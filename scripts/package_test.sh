#!/usr/bin/env bash
# Packs a program, installs each package into a directory of its own, looks at what is there, and removes it again.
#
#   scripts/package_test.sh PROGRAM
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
program=${1:?usage: scripts/package_test.sh PROGRAM}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() { echo "package_test.sh: $*" >&2; exit 1; }

# whole ROOT PREFIX UNITS: everything that a host needs is there, and the program runs.
whole() {
  local file
  for file in "$2/bin/raftsman" "$3/raftsman.service" "$2/share/man/man1/raftsman.1" "$2/share/bash-completion/completions/raftsman" "$2/share/fish/vendor_completions.d/raftsman.fish"; do
    compgen -G "$1$file*" >/dev/null || fail "$file is missing in $1"
  done
  grep -q "^ExecStart=$2/bin/raftsman serve " "$1$3/raftsman.service" || fail "the systemd unit starts the wrong binary"
  grep -qx Type=notify "$1$3/raftsman.service" || fail "the systemd unit does not wait for the binary's notification"
  [ "$("$1$2/bin/raftsman" --version)" = "$("$program" --version)" ] || fail "the installed binary's version differs from the packaged one"
  [[ $(readelf --section-headers --wide "$1$2/bin/raftsman") == *.symtab* ]] || fail "the binary has no symbol table"
}

# bare ROOT DATA: nothing but the data is left.
bare() {
  local rest
  rest=$(find "$1" \( -type f -o -type l \) -not -path "$1/var/lib/dpkg/*" -not -path "$1$2")
  [ -z "$rest" ] || fail "files remain after uninstalling: $rest"
  [ -f "$1$2" ] || fail "uninstalling deleted $2"
}

# The symbols of an unoptimized binary would double the time for compression. One suffices to check that packaging keeps
# the symbol table.
strip --strip-all --keep-symbol=main -o "$work/raftsman" "$program"
"$here/package.sh" --program "$work/raftsman" --out "$work/dist" >/dev/null
archive=$(ls "$work"/dist/raftsman-*.tar.gz)
data=/var/lib/raftsman/raft/log

# Reads the .deb instead of an installation, because minimal images configure dpkg to skip /usr/share/doc.
tar -xzOf "$archive" --wildcards '*/THIRD-PARTY-NOTICES' >"$work/notices" || fail "the archive has no third-party notices"
dpkg-deb --fsys-tarfile "$work"/dist/raftsman_*.deb | tar -xO ./usr/share/doc/raftsman/THIRD-PARTY-NOTICES | cmp - "$work/notices" ||
  fail "the .deb's third-party notices are missing or differ from the archive's"
for pattern in '^tokio [0-9.]* (MIT)$' 'Tokio Contributors' 'The LevelDB Authors' jemalloc/COPYING liblz4/lib/LICENSE '^preact ' 'The Kubernetes Authors'; do
  grep -q "$pattern" "$work/notices" || fail "the third-party notices do not match $pattern"
done
! grep '^INCOMPLETE: cannot read scripts/licenses/' "$work/notices" || fail "a crate ships no licence text: add the standard one"

# From a URL, by a script that has nothing beside it.
root=$work/archive
mkdir -p "$root/var/lib/raftsman/raft"
echo kept >"$root$data"
bash -s -- --root "$root" "file://$archive" <"$here/install.sh"
whole "$root" /usr/local /etc/systemd/system
# Again, from a file: a newer version takes the place of an older one.
"$here/install.sh" --root "$root" "$archive"
whole "$root" /usr/local /etc/systemd/system
"$here/install.sh" --root "$root" --uninstall
bare "$root" "$data"

# A rollback to a binary that sends no notifications, with this version's unit.
"$here/install.sh" --root "$work/rollback" /bin/true
grep -qx Type=exec "$work/rollback/etc/systemd/system/raftsman.service" || fail "the unit would wait for an old binary forever"

# What is not what it should be is not installed.
cp "$archive" "$work/changed.tar.gz"
sed 's/^./x/' "$archive.sha256" >"$work/changed.tar.gz.sha256"
! "$here/install.sh" --root "$work/none" "$work/changed.tar.gz" 2>"$work/said" || fail "a checksum mismatch was not detected"
grep -q 'checksum mismatch' "$work/said" || fail "expected a checksum error, got: $(cat "$work/said")"
[ ! -e "$work/none" ] || fail "files were installed despite a checksum mismatch"

root=$work/debian
mkdir -p "$root/var/lib/dpkg/"{info,updates} "$root/var/lib/raftsman/raft"
touch "$root/var/lib/dpkg/status"
echo kept >"$root$data"
# The libraries that it names are this machine's, not the directory's.
debian() { dpkg --root="$root" --force-depends --force-script-chrootless --log="$work/log" "$@" >"$work/said" 2>&1 || fail "dpkg $*: $(cat "$work/said")"; }
debian --install "$work"/dist/raftsman_*.deb
whole "$root" /usr /lib/systemd/system
debian --install "$work"/dist/raftsman_*.deb
debian --remove raftsman
bare "$root" "$data"
# Installed again it is a new one, and its service is switched on.
! grep -q '^Package: raftsman$' "$root/var/lib/dpkg/status" || fail "dpkg still lists the package after its removal"

# takes_over STATE [OLD]: what systemd is told when the package takes the place of an installation of install.sh whose service is on
# or off; OLD: the package was there before. In a mount namespace of its own, where nothing of this machine can be removed.
takes_over() {
  unshare --mount bash -euc '
    for place in /run /etc/systemd /usr/local; do mount -t tmpfs none "$place"; done
    mkdir -p /run/systemd/system /run/bin /etc/systemd/system/multi-user.target.wants
    # The service fails to start, which must not fail the installation.
    printf "#!/bin/sh\necho \$1 >>/run/said\n[ \$1 != start ]\n" >/run/bin/systemctl
    chmod +x /run/bin/systemctl
    cp "$1/raftsman.service" /etc/systemd/system
    [ "$2" = off ] || ln -s ../raftsman.service /etc/systemd/system/multi-user.target.wants
    PATH=/run/bin:$PATH sh "$1/deb/postinst" configure "$3" >/dev/null 2>&1
    [ ! -e /etc/systemd/system/raftsman.service ]
    echo $(cat /run/said)' _ "$here" "$1" "${2:-}"
}
for old in '' 0.0.1; do
  [[ $(takes_over on "$old") == *enable\ * ]] || fail "the package disabled a service that was enabled (previous version \"$old\")"
  [[ $(takes_over off "$old") != *enable\ * ]] || fail "the package enabled a service that was disabled (previous version \"$old\")"
done
