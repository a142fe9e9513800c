#!/usr/bin/env bash
# Checks and completes the files of a release. Publishes nothing.
#
#   scripts/release.sh TAG            check that the tag names the version in Cargo.toml
#   scripts/release.sh TAG DIR URL    also check the packages, images and sources in DIR, and add SHA256SUMS and an
#                                     install.sh that downloads from URL, where DIR's files will be published
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

fail() { echo "release.sh: $*" >&2; exit 1; }

# check_package DEB: the other packages of its architecture have the same binary and notices.
check_package() {
  local build notices
  build=$(dpkg-deb --field "$1" Description | sed -n 's/^ Build: raftsman //p')
  [[ $build =~ ^"$version"\+[0-9a-f]+$ ]] || fail "$1 holds \"$build\": expected an optimized build of a clean checkout of $tag"

  notices=$(dpkg-deb --fsys-tarfile "$1" | tar -xO ./usr/share/doc/raftsman/{SOURCE-OFFER,THIRD-PARTY-NOTICES})
  ! grep '^INCOMPLETE:' <<<"$notices" >&2 || fail "$1 has incomplete notices: provide what the lines above name, and package again"
}

case ${1:-} in
-h | --help) sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; exit ;;
esac
[[ $# == [13] ]] || fail "expected TAG, or TAG DIR URL; see scripts/release.sh --help"

tag=$1
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' "$here/../Cargo.toml")
[ "$tag" = "v$version" ] || fail "the tag $tag does not match version $version in Cargo.toml: expected v$version"
[ $# = 3 ] || exit 0

# The URL becomes part of a script.
url=${3%/}
[[ $url =~ ^https?://[A-Za-z0-9._~:/%+-]+$ ]] || fail "$url is not an HTTP or HTTPS URL without a query or special characters"
cd "$2"

debian_packages=("raftsman_$version"_{amd64,arm64}.deb)
files=("${debian_packages[@]}" "raftsman-$version"-{1.{x86_64,aarch64}.rpm,linux-{amd64,arm64}.tar.gz,image-{amd64,arm64}.tar,sources.tar})
for file in "${files[@]}"; do
  [ -f "$file" ] || fail "$2/$file is missing: run package.sh and container.sh for both architectures, and then sources.sh"
done
for file in "${debian_packages[@]}"; do
  check_package "$file"
done

sed "s|^default_release=''\$|default_release='$url'|" "$here/install.sh" >install.sh
chmod +x install.sh
sha256sum "${files[@]}" install.sh >SHA256SUMS
