#!/usr/bin/env bash
# Installs the checked-out commit with `cargo install --git`, and checks that the binary runs the sample without a source tree
# or prebuilt images. Run as root on Debian or Ubuntu.
#
#   scripts/cargo_install_test.sh
#
# This makes an optimized build from nothing. To skip it, set RAFTSMAN to a binary. CLUSTER names the cluster (default: cargo).
set -euo pipefail
repo=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cluster=${CLUSTER:-cargo}
cache=$HOME/.cache/raftsman
images=${RAFTSMAN_IMAGES:-$cache/images}

# shellcheck source=packages.sh
. "$repo/scripts/packages.sh"
# shellcheck source=rust.sh
. "$repo/scripts/rust.sh"

fail() { echo "cargo_install_test.sh: $*" >&2; exit 1; }
step() { echo "[${SECONDS}s] $*"; }

install_from_git() {
  local commit
  install_packages "${build_packages[@]}" git
  # shellcheck disable=SC2119 # The build needs no extra component.
  install_rust
  commit=$(git -C "$repo" rev-parse HEAD)

  # A user has neither a prebuilt RocksDB nor earlier artifacts.
  env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC CARGO_TARGET_DIR="$scratch/target" \
    cargo install --locked --git "file://$repo" --rev "$commit" --root "$scratch" raftsman
  rm -rf "$scratch/target"

  [[ $("$raftsman" --version) == *"+${commit:0:8}" ]] || fail "expected an optimized build of $commit, got $("$raftsman" --version)"
}

# The cluster has no network, so its apt reads the sample's packages from a directory. As on a new machine, it has no index yet.
create_mirror() {
  local package file
  "$repo/scripts/images.sh" "$images" mariadb tomcat-sample
  mkdir -p "$scratch/mirror" "$scratch/apt/lists/partial" "$scratch/apt/empty"

  for package in "$images"/.packages/debs/*.deb; do
    file=$(basename "$package" | tr -d %)
    cp "$package" "$scratch/mirror/$file"

    dpkg-deb --field "$package"
    echo "Filename: ./$file"
    echo "Size: $(stat -c %s "$package")"
    echo "SHA256: $(sha256sum <"$package" | cut -d ' ' -f 1)"
    echo
  done >"$scratch/mirror/Packages"

  echo "deb [trusted=yes] copy:$scratch/mirror ./" >"$scratch/apt/sources.list"
  cat >"$scratch/apt/apt.conf" <<END
Dir::Etc::SourceList "$scratch/apt/sources.list";
Dir::Etc::SourceParts "$scratch/apt/empty";
Dir::Etc::Parts "$scratch/apt/empty";
Dir::State::Lists "$scratch/apt/lists";
Dir::Cache "$scratch/apt";
APT::Sandbox::User "root";
END
}

# up [VARIABLE=VALUE...]: runs `raftsman up` with an empty home directory and a strict umask.
up() (
  umask 077
  "${isolate[@]}" env -i HOME="$scratch/home" PATH="$PATH" APT_CONFIG="$scratch/apt/apt.conf" "$@" \
    "$raftsman" up --name "$cluster" --masters 1 --nodes 1 --timeout 600 2>&1 | tee "$scratch/output"
)

expect_output() { grep -qF "$1" "$scratch/output" || fail "raftsman up did not print \"$1\""; }

cleanup() {
  [ ! -e "/var/lib/raftsman/$cluster" ] || "${isolate[@]}" "$raftsman" down --name "$cluster" >/dev/null
  rm -rf "$scratch"
}

case ${1:-} in
'') ;;
-h | --help) sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; exit ;;
*) fail "unknown argument $1; see scripts/cargo_install_test.sh --help" ;;
esac

[ "$(id -u)" = 0 ] || fail "must run as root, to start a cluster"
[ ! -e "/var/lib/raftsman/$cluster" ] || fail "a cluster named $cluster exists: remove it, or set CLUSTER"
[ ! -e /usr/share/raftsman/images ] || fail "/usr/share/raftsman/images exists, so raftsman would not build the sample's images"
install_packages "${run_packages[@]}"

mkdir -p "$cache"
scratch=$(mktemp -d "$cache/cargo-install.XXXXXX")
raftsman=$scratch/bin/raftsman
isolate=("$repo/scripts/isolate.sh")
trap cleanup EXIT

step "installing raftsman"
if [ -n "${RAFTSMAN:-}" ]; then
  install -D "$RAFTSMAN" "$raftsman"
else
  install_from_git
fi

step "creating a package mirror"
create_mirror
cd "$scratch"

step "without apt, the cluster starts and says why it has no sample"
up PATH=/nonexistent
"$repo/scripts/isolate.sh" --check || isolate+=(--cluster "$cluster")
expect_output "requires apt-get"

step "without a mirror, it reports the failed build"
mv mirror mirror.offline
up
expect_output "is a package mirror reachable?"
mv mirror.offline mirror

step "with both, it builds the images and the sample responds"
up
expect_output "sample images: built in $scratch/home"

url=$(sed -n 's/.* sample: serving at //p' output)
page=$("${isolate[@]}" curl --fail --silent --show-error --noproxy '*' --max-time 60 "$url")
[[ $page == *"Visits so far"* ]] || fail "$url does not show the visits: $page"
step "passed"
