#!/usr/bin/env bash
# Builds the container image that runs a local cluster, and prints the archive's path. Needs root, but no container engine.
#
#   scripts/container.sh [OPTION...]
#     --program FILE     a static binary of this checkout, for amd64 or arm64 [default: make the optimized build]
#     --out DIR          where to write raftsman-VERSION-image-ARCH.tar and its checksum [default: dist]
#     --image-dir DIR    use the archives that scripts/images.sh has built there, and download nothing
#     --no-sample        leave out the sample's images
set -euo pipefail
shopt -s inherit_errexit
umask 022
scripts=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=packages.sh
. "$scripts/packages.sh"

# A fixed time makes the archive reproducible.
epoch=1700000000

fail() { echo "container.sh: $*" >&2; exit 1; }

# The base is BusyBox, for a shell, and Mozilla's CAs, for registries.
add_base() {
  local base=$scratch/busybox manifest config layer
  mkdir "$base" "$root"
  tar -x -f "$image_dir/busybox.tar" -C "$base"

  manifest=$base/blobs/$(jq -r '.manifests[0].digest | sub(":"; "/")' "$base/index.json")
  config=$base/blobs/$(jq -r '.config.digest | sub(":"; "/")' "$manifest")
  layer=$base/blobs/$(jq -r '.layers[0].digest | sub(":"; "/")' "$manifest")
  [ "$(jq -r .architecture "$config")" = "$architecture" ] ||
    fail "the images in $image_dir are not for $architecture; build them with scripts/images.sh --arch $architecture"
  tar -x -f "$layer" -C "$root" --numeric-owner

  # This machine's own bundle may contain private CAs.
  mkdir -p "$root/etc/ssl/certs"
  cat /usr/share/ca-certificates/mozilla/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
}

add_raftsman() {
  local image
  mkdir -p "$root/var/lib/raftsman" "$root/usr/share/raftsman/images"
  install -m 0755 "$program" "$root/usr/bin/raftsman"
  install -m 0755 "$scripts/container/wait-ready" "$root/usr/bin/"
  # The entrypoint refuses to run without this file.
  touch "$root/usr/share/raftsman/container"

  for image in "${images[@]}"; do
    install -m 0644 "$image_dir/$image.tar" "$root/usr/share/raftsman/images/"
  done
}

# Prints NAME=VERSION for the source of each package in the images, and for the sources that were built into it.
source_packages() {
  # shellcheck disable=SC2016 # dpkg expands the fields.
  local format='${source:Package}=${source:Version}, ${Built-Using}, ${Static-Built-Using}\n'
  local cache=$image_dir/.packages image package

  {
    # The CAs come from this machine.
    dpkg-query --show --showformat "$format" ca-certificates
    for image in "${images[@]}"; do
      while read -r _ package; do
        dpkg-deb --show --showformat "$format" "$cache/debs/$package" ||
          fail "cannot identify the source of $package; delete $image_dir/$image.tar and rebuild it with scripts/images.sh"
      done <"$cache/$image.list"
    done
  } | tr -d ' ()' | tr , '\n' | grep '=' | LC_ALL=C sort -u
}

add_notices() {
  local notices=$root/usr/share/doc/raftsman
  mkdir -p "$notices"
  "$scripts/notices.sh" --out "$notices" "$program" >&2 || fail "failed to write the notices; see the output above"
  install -D -m 0644 {,"$root"}/usr/share/doc/ca-certificates/copyright
  cp -r /usr/share/common-licenses "$root/usr/share/"

  {
    cat "$scripts/licenses/image-source-offer.txt"
    source_packages | sed 's/^/Source package: /'
  } >>"$notices/SOURCE-OFFER"
}

image_config() {
  jq --null-input --arg version "$version" '{
    names: ["localhost/raftsman:\($version)"],
    dockerManifest: true,
    config: {
      Entrypoint: ["/usr/bin/raftsman", "container-init"],
      Env: ["PATH=/usr/local/bin:/usr/sbin:/usr/bin"],
      ExposedPorts: {"6443/tcp": {}, "30001/tcp": {}},
      Volumes: {"/var/lib/raftsman": {}},
      Labels: {"org.opencontainers.image.title": "raftsman", "org.opencontainers.image.version": $version}
    }
  }'
}

program=
out=dist
image_dir=
images=(busybox mariadb tomcat-sample)
while [ $# -gt 0 ]; do
  case $1 in
  -h | --help) sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; exit ;;
  --program) program=${2:?--program needs a file}; shift ;;
  --out) out=${2:?--out needs a directory}; shift ;;
  --image-dir) image_dir=${2:?--image-dir needs a directory}; shift ;;
  --no-sample) images=(busybox) ;;
  *) fail "unknown argument $1; see scripts/container.sh --help" ;;
  esac
  shift
done

[ "$(id -u)" = 0 ] || fail "must run as root, to set the owners of the image's files"
install_packages binutils ca-certificates jq python3 >&2
[ -n "$program" ] || program=$("$scripts/build.sh" --optimized)

elf_headers=$(LC_ALL=C readelf --file-header --program-headers "$program") || fail "$program is not a Linux binary"
case $elf_headers in
*INTERP*) fail "$program is dynamically linked; build it with scripts/build.sh --static" ;;
*X86-64*) architecture=amd64 ;;
*AArch64*) architecture=arm64 ;;
*) fail "$program is for neither amd64 nor arm64" ;;
esac

if [ -z "$image_dir" ]; then
  image_dir=${RAFTSMAN_IMAGES:-$HOME/.cache/raftsman/images}
  [ $architecture = "$(dpkg --print-architecture)" ] || image_dir=${image_dir%/}-$architecture
  "$scripts/images.sh" --arch $architecture "$image_dir" "${images[@]}" >&2
fi
for image in "${images[@]}"; do
  for file in "$image_dir/$image.tar" "$image_dir/.packages/$image.list"; do
    [ -s "$file" ] || fail "$file is missing or empty; build it with scripts/images.sh"
  done
done

version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' "$scripts/../Cargo.toml")
archive=raftsman-$version-image-$architecture.tar
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
root=$scratch/root

add_base
add_raftsman
add_notices

mkdir -p "$out"
tar -c -f "$scratch/layer.tar" -C "$root" --sort=name --mtime="@$epoch" --numeric-owner .
image_config | python3 "$scripts/images/pack.py" "$scratch/layer.tar" "$out/$archive" $epoch $architecture
(cd "$out" && sha256sum "$archive" >"$archive.sha256")
echo "$out/$archive"
