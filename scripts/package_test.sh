#!/usr/bin/env bash
# Packs a program, installs each package into a directory of its own, looks at what is there, and removes it again.
#
#   scripts/package_test.sh PROGRAM
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
program=${1:?usage: scripts/package_test.sh PROGRAM}
work=$(mktemp -d)
server=''
trap '[ -z "$server" ] || kill "$server"; rm -rf "$work"' EXIT

fail() { echo "package_test.sh: $*" >&2; exit 1; }

# refuses MESSAGE COMMAND...: the command fails with this message, and installs nothing into $work/none.
refuses() {
  ! "${@:2}" 2>"$work/said" || fail "expected \"$1\", but this succeeded: ${*:2}"
  grep -qF -- "$1" "$work/said" || fail "expected \"$1\", got: $(cat "$work/said")"
  [ ! -e "$work/none" ] || fail "files were installed despite \"$1\""
}

# whole ROOT PREFIX UNITS: everything that a host needs is there, and the program runs.
whole() {
  local file
  for file in "$2/bin/raftsman" "$3/raftsman.service" "$2/share/man/man1/raftsman.1" "$2/share/bash-completion/completions/raftsman" "$2/share/fish/vendor_completions.d/raftsman.fish"; do
    compgen -G "$1$file*" >/dev/null || fail "$file is missing in $1"
  done
  for file in LICENSE NOTICE THIRD-PARTY-NOTICES SOURCE-OFFER; do
    cmp "$1$2/share/doc/raftsman/$file" "$work/unpacked/$file" || fail "$file in $1 is missing or differs from the archive's"
  done
  grep -q "^ExecStart=$2/bin/raftsman serve " "$1$3/raftsman.service" || fail "the systemd unit starts the wrong binary"
  grep -q "^ExecStart=-$2/bin/raftsman boot-routes " "$1$3/raftsman-routes.service" || fail "no unit adds the routes at boot"
  grep -qx Type=notify "$1$3/raftsman.service" || fail "the systemd unit does not wait for the binary's notification"
  [ "$("$1$2/bin/raftsman" --version)" = "$("$program" --version)" ] || fail "the installed binary's version differs from the packaged one"
  [[ $(readelf --section-headers --wide "$1$2/bin/raftsman") == *.symtab* ]] || fail "the binary has no symbol table"
}

# bare ROOT DATA: nothing but the data is left.
bare() {
  local rest
  rest=$(find "$1" \( -type f -o -type l \) -not -path "$1/var/lib/dpkg/*" -not -path "$1/var/lib/rpm/*" -not -path "$1$2")
  [ -z "$rest" ] || fail "files remain after uninstalling: $rest"
  [ -f "$1$2" ] || fail "uninstalling deleted $2"
}

build=$("$program" --version | cut -d' ' -f2)
if [[ $build == *trial ]]; then
  # Compressing and unpacking a trial build takes most of a minute, so the packages get a launcher for it. The version, manual
  # pages and completions still come from the binary.
  gcc -x c -o "$work/raftsman" - <<END
#include <unistd.h>
int main(int count, char **arguments) { return execv("$(realpath "$program")", arguments); }
END
else
  cp "$program" "$work/raftsman"
fi
"$here/package.sh" --program "$work/raftsman" --out "$work/dist" >/dev/null 2>"$work/warnings" || fail "$(cat "$work/warnings")"
version=${build%%+*}
architecture=$(dpkg --print-architecture)
archive=$work/dist/raftsman-$version-linux-$architecture.tar.gz
deb=$work/dist/raftsman_${version}_$architecture.deb
rpm=$work/dist/raftsman-$version-1.$(uname -m).rpm
[ -f "$rpm" ] || fail "$rpm is missing: $(cat "$work/warnings")"
data=/var/lib/raftsman/raft/log

query_rpm() { rpm --dbpath "$work/rpmdb" --query --package "$rpm" --queryformat "$1"; }

for text in "$(cat "$work/warnings")" "$(dpkg-deb --field "$deb" Description)" "$(query_rpm '%{SUMMARY}')"; do
  case $build in
  *trial) [[ $text == *'trial build'* ]] || fail "a trial build is not reported: $text" ;;
  *) [[ $text != *'trial build'* ]] || fail "an optimized build is reported as a trial build: $text" ;;
  esac
done
[ "$(query_rpm '[%{FILEUSERNAME}\n]' | sort -u)" = root ] || fail "the .rpm has files that root does not own"

mkdir "$work/unpacked"
tar -xzf "$archive" -C "$work/unpacked" --strip-components=1
cp "$work/unpacked/THIRD-PARTY-NOTICES" "$work/notices"
cmp "$work/unpacked/NOTICE" "$here/../NOTICE" || fail "the archive's NOTICE is not the repository's"
while read -r path; do
  [ -e "$here/../$path" ] || fail "NOTICE names $path, which does not exist"
done < <(grep -oE '\b(src|proto|cluster-configs)/[a-z0-9_./-]*[a-z]' "$here/../NOTICE")
if [[ $(readelf --program-headers "$work/raftsman") != *INTERP* ]]; then
  for source in glibc elfutils; do
    grep -q "^Source package: $source=[0-9]" "$work/unpacked/SOURCE-OFFER" || fail "the source offer lacks the version of $source"
  done
fi
for pattern in '^tokio [0-9.]* (MIT)$' 'Tokio Contributors' 'The LevelDB Authors' jemalloc/COPYING liblz4/lib/LICENSE '^preact ' 'The Kubernetes Authors'; do
  grep -q "$pattern" "$work/notices" || fail "the third-party notices do not match $pattern"
done
! grep '^INCOMPLETE: cannot read scripts/licenses/' "$work/notices" || fail "a crate ships no licence text: add the standard one"

# A release. Placeholders stand in for the files that install.sh must not choose, and for the Debian packages of an optimized build.
release=$work/release
mkdir -p "$release" "$work/placeholder/DEBIAN" "$work/placeholder/usr/share/doc/raftsman"
touch "$release/raftsman-$version"-{1.{x86_64,aarch64}.rpm,linux-{amd64,arm64}.tar.gz,image-{amd64,arm64}.tar,sources.tar}
ln -f "$archive" "$release"

# placeholder_debs BUILD NOTICES
placeholder_debs() {
  printf '%s\n' 'Package: raftsman' 'Version: 1' 'Architecture: all' 'Maintainer: none' 'Description: none' " Build: raftsman $1" \
    >"$work/placeholder/DEBIAN/control"
  echo "$2" | tee "$work"/placeholder/usr/share/doc/raftsman/{THIRD-PARTY-NOTICES,SOURCE-OFFER} >/dev/null
  dpkg-deb --build "$work/placeholder" "$release/raftsman_${version}_amd64.deb" >/dev/null
  cp "$release/raftsman_${version}"_{amd64,arm64}.deb
}

exec {server_output}< <(exec python3 -u -m http.server --bind 127.0.0.1 --directory "$work" 0 2>"$work/requests")
server=$!
read -r _ _ _ _ _ port _ <&$server_output || fail "the web server did not start: $(cat "$work/requests")"
url=http://127.0.0.1:$port
export no_proxy=127.0.0.1

prepare_release() { "$here/release.sh" "v$version" "$release" "$url/release"; }
refuses 'does not match' "$here/release.sh" v0.0.1
refuses 'amd64.deb is missing' prepare_release
for metadata in 1a2b3c4d.trial 1a2b3c4d.dirty; do
  placeholder_debs "$version+$metadata" complete
  refuses 'optimized build of a clean checkout' prepare_release
done
placeholder_debs "$version+1a2b3c4d" 'INCOMPLETE: cargo is missing'
refuses 'incomplete notices' prepare_release
placeholder_debs "$version+1a2b3c4d" complete
prepare_release
[[ $(dpkg-deb --field "$deb" Description) == *" Build: raftsman $build" ]] || fail "the .deb does not name its build for release.sh"

# From the release, by a script that has nothing beside it.
root=$work/archive
mkdir -p "$root/var/lib/raftsman/raft"
echo kept >"$root$data"
curl -fsS "$url/release/install.sh" | bash -s -- --root "$root"
whole "$root" /usr/local /etc/systemd/system
# Again, from a file: a newer version takes the place of an older one.
"$work/unpacked/install.sh" --root "$root" "$work/unpacked/raftsman"
whole "$root" /usr/local /etc/systemd/system
"$here/install.sh" --root "$root" --uninstall
bare "$root" "$data"

# The remaining sources and errors do not depend on the binary, so they use a small archive. It has no NOTICE.
mkdir -p "$work/small/raftsman"
cp /bin/true "$work/small/raftsman/raftsman"
name=raftsman-1.2.3-linux-$architecture.tar.gz
(cd "$work/small" && tar -czf "$name" raftsman && sha256sum "$name" | tee SHA256SUMS >"$name.sha256")

# installs_small ARGUMENT...
installs_small() {
  rm -rf "$root"
  install -D "$here/../NOTICE" "$root/usr/local/share/doc/raftsman/NOTICE"
  "$here/install.sh" --root "$root" "$@"
  cmp /bin/true "$root/usr/local/bin/raftsman" || fail "install.sh $* installed another binary"
  [ ! -e "$root/usr/local/share/doc/raftsman/NOTICE" ] || fail "install.sh $* kept the notices of the previous binary"
}
installs_small "$work/small/$name"
installs_small "$url/small/$name"
installs_small --release "$url/small/"

try_install() { "$here/install.sh" --root "$work/none" "$@"; }
refuses 'specify a binary' try_install
(cd "$here" && refuses 'raftsman.service is missing' bash -s -- --root "$work/none" /bin/true <install.sh)
[[ $(bash -s -- --help <"$here/install.sh") == *--release* ]] || fail "a piped install.sh prints no help"
refuses 'not both' try_install --release "$url/small" "$archive"
refuses 'failed to download' try_install --release "$url/absent"
refuses 'checksum mismatch' try_install --release "$url/small" --sha256 0
echo changed >>"$work/small/$name"
refuses 'checksum mismatch' try_install "$work/small/$name"
refuses 'checksum mismatch' try_install "$url/small/$name"
refuses 'checksum mismatch' try_install --release "$url/small"
cat "$release/SHA256SUMS" >>"$work/small/SHA256SUMS"
refuses 'several archives' try_install --release "$url/small"
: >"$work/small/SHA256SUMS"
refuses 'no archive' try_install --release "$url/small"

root=$work/redhat
mkdir -p "$root/var/lib/raftsman/raft"
echo kept >"$root$data"
# The directory has no shell for the scriptlets, which are tested below.
redhat() { rpm --root "$root" --dbpath /var/lib/rpm --nodeps --noscripts "$@" >"$work/said" 2>&1 || fail "rpm $*: $(cat "$work/said")"; }
redhat --install "$rpm"
whole "$root" /usr /usr/lib/systemd/system
redhat --erase raftsman
bare "$root" "$data"

root=$work/debian
mkdir -p "$root/var/lib/dpkg/"{info,updates} "$root/var/lib/raftsman/raft"
touch "$root/var/lib/dpkg/status"
echo kept >"$root$data"
# The libraries that it names are this machine's, not the directory's.
debian() { dpkg --root="$root" --path-include='*' --force-depends --force-script-chrootless --log="$work/log" "$@" >"$work/said" 2>&1 || fail "dpkg $*: $(cat "$work/said")"; }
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

# expect_scriptlet TAG COUNT VERBS: the .rpm's scriptlet gives systemctl these verbs if COUNT versions will be installed.
expect_scriptlet() {
  local verbs
  verbs=$(unshare --mount bash -euc '
    for place in /run /etc/systemd /usr/local; do mount -t tmpfs none "$place"; done
    mkdir -p /run/systemd/system /run/bin
    printf "#!/bin/sh\necho \$1 >&3\n" >/run/bin/systemctl
    chmod +x /run/bin/systemctl
    PATH=/run/bin:$PATH sh -c "$1" scriptlet "$2" 3>&1 >/dev/null' _ "$(query_rpm "%{$1}")" "$2" | xargs)
  [ "$verbs" = "$3" ] || fail "the .rpm's $1 $2: expected systemctl \"$3\", got \"$verbs\""
}
expect_scriptlet POSTIN 1 'daemon-reload enable is-enabled start'
expect_scriptlet POSTIN 2 'daemon-reload is-enabled start'
expect_scriptlet PREUN 1 ''
expect_scriptlet PREUN 0 disable
