#!/usr/bin/env bash
# Collects the sources that SOURCE-OFFER promises. Run it in the checkout and on the machine that built the packages and images.
#
#   scripts/sources.sh DIR    read the Debian packages and any container images in DIR, and write DIR/raftsman-VERSION-sources.tar
set -euo pipefail
repo=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)

fail() { echo "sources.sh: $*" >&2; exit 1; }

# An apt that knows the source packages of this machine's mirrors, and leaves the machine's own index alone.
source_apt() {
  apt-get -qq -o Dir::Etc::SourceList="$work/apt/sources.list" -o Dir::Etc::SourceParts="$work/apt/parts" \
    -o Dir::State::Lists="$work/apt/lists" -o Dir::Cache="$work/apt" -o APT::Sandbox::User=root "$@"
}

configure_source_apt() {
  local origin
  mkdir -p "$work"/apt/{parts,lists/partial}
  for origin in Debian Ubuntu; do
    # shellcheck disable=SC2016 # apt expands these.
    apt-get indextargets --format 'deb-src $(REPO_URI) $(RELEASE) main' "Origin: $origin"
  done | sort -u >"$work/apt/sources.list"

  [ -s "$work/apt/sources.list" ] || fail "apt knows no Debian or Ubuntu mirror: run apt-get update"
  source_apt update || fail "failed to download the index of source packages"
}

# image_offer ARCHIVE: prints the SOURCE-OFFER of an image that container.sh built. It covers the nested images too.
image_offer() {
  local layer
  layer=$(tar -xOf "$1" manifest.json | jq -r '.[0].Layers[0]') || return
  tar -xOf "$1" "$layer" | tar -xzO ./usr/share/doc/raftsman/SOURCE-OFFER
}

case ${1:-} in
-h | --help) sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; exit ;;
esac
[ $# = 1 ] || fail "expected one directory; see scripts/sources.sh --help"
packages=("$1"/raftsman_*.deb)
[ -f "${packages[0]}" ] || fail "$1 has no Debian package: run scripts/package.sh --out $1"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

for package in "${packages[@]}"; do
  dpkg-deb --field "$package" Description | sed -n 's/^ Build: raftsman //p' >>"$work/builds"
  dpkg-deb --fsys-tarfile "$package" | tar -xO ./usr/share/doc/raftsman/SOURCE-OFFER >>"$work/offers"
done
build=$(sort -u "$work/builds" | paste -sd ' ')
[[ $build =~ ^([^+ ]+)\+([0-9a-f]+)(\.trial)?$ ]] ||
  fail "the packages in $1 must come from one commit without local changes, but are: $build"
version=${BASH_REMATCH[1]}
commit=${BASH_REMATCH[2]}

for image in "$1/raftsman-$version"-image-*.tar; do
  [ -e "$image" ] || continue
  image_offer "$image" >>"$work/offers" || fail "failed to read the source offer of $image: rebuild it with scripts/container.sh"
done
! grep '^INCOMPLETE:' "$work/offers" >&2 || fail "a source offer is incomplete: provide what the lines above name, and build again"
mapfile -t sources < <(sed -n 's/^Source package: //p' "$work/offers" | sort -u)

name=raftsman-$version-sources
mkdir "$work/$name"
git -C "$repo" archive --prefix "raftsman-$version/" --output "$work/$name/raftsman-$version.tar.gz" "$commit"

if [ ${#sources[@]} -gt 0 ]; then
  configure_source_apt
  (cd "$work/$name" && source_apt source --download-only --only-source "${sources[@]}" >&2) ||
    fail "failed to download the sources: if the mirror has newer versions, run apt-get update and upgrade, and build from scratch"
fi

tar -cf "$1/$name.tar" -C "$work" --owner=0 --group=0 --sort=name "$name"
echo "$1/$name.tar"
