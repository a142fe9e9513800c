# The Debian packages that building and testing need; read by the other scripts.
# shellcheck shell=bash disable=SC2034

# A root that came by plain `su` has none of these, and dpkg, chroot and modprobe are there.
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin

build_packages=(gcc g++ make mold clang libclang-dev libelf-dev zlib1g-dev pkg-config ca-certificates curl)
run_packages=(curl python3 restic e2fsprogs)
test_packages=(curl openssl python3 bsdutils procps iproute2 nftables ethtool busybox-static util-linux e2fsprogs openssh-client restic)
e2e_packages=(binutils docker-registry systemd chromium chromium-driver jq)
# Disks, links and clocks that can be broken.
chaos_packages=(restic e2fsprogs util-linux iproute2 nftables ethtool libfaketime openssl perl-base)

# Installs those of its arguments that are missing.
install_packages() {
  local missing=() package
  for package in "$@"; do
    dpkg-query -W -f '${Status}' "$package" 2>/dev/null | grep -q 'ok installed' || missing+=("$package")
  done
  [ ${#missing[@]} -gt 0 ] || return 0
  command -v apt-get >/dev/null || { echo "missing packages: ${missing[*]} (apt-get not found: install them manually)" >&2; return 1; }
  echo "installing ${missing[*]}"
  apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
}

# can_install_conda_program PROGRAM: whether install_conda_program has a way to provide it.
can_install_conda_program() { command -v "$1" >/dev/null || command -v micromamba >/dev/null; }

# install_conda_program PROGRAM PACKAGE[=VERSION]: adds conda-forge's build to the PATH, unless the program is on it already.
install_conda_program() {
  local prefix=$HOME/.cache/raftsman/conda/${2/=/-}
  ! command -v "$1" >/dev/null || return 0
  can_install_conda_program "$1" || { echo "$1 is missing: put it or micromamba on the PATH" >&2; return 1; }

  if [ ! -e "$prefix/.complete" ]; then
    echo "installing $1"
    # micromamba refuses the directory of an interrupted installation.
    rm -rf "$prefix"
    micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$2" || return
    touch "$prefix/.complete"
  fi
  PATH=$PATH:$prefix/bin
}

# The first whose exec, attach and cp go over WebSocket of themselves, as raftsman serves them.
kubectl_oldest=1.30

# The version of the kubectl on the PATH (1.33.1); 0 if it does not say.
kubectl_version() {
  kubectl version --client -o json 2>/dev/null | sed -n 's/.*"gitVersion": *"v\([0-9.]*\).*/\1/p' | grep . || echo 0
}

# kubectl, if there is none: from a package that is recent enough for all that the tests use, else as upstream gives it away.
# One that is there and older is refused: it is somebody's own.
install_kubectl() {
  local series=v1.34 version architecture file
  if command -v kubectl >/dev/null; then
    version=$(kubectl_version)
    dpkg --compare-versions "$version" lt "$kubectl_oldest" || return 0
    echo "$(command -v kubectl) is version $version, which does not use WebSocket for exec and cp: put kubectl $kubectl_oldest or later first in PATH" >&2
    return 1
  fi
  for package in kubectl kubernetes-client; do
    version=$(apt-cache policy "$package" 2>/dev/null | awk '$1 == "Candidate:" { print $2 }')
    if dpkg --compare-versions "${version:-0}" ge "$kubectl_oldest" && [ "$version" != "(none)" ]; then
      install_packages "$package"
      return
    fi
  done
  architecture=$(dpkg --print-architecture)
  file=$(mktemp)
  echo "installing kubectl"
  if version=$(curl -fsSL --connect-timeout 10 --retry 3 "https://dl.k8s.io/release/stable-${series#v}.txt") &&
    curl -fsSL --connect-timeout 10 --retry 3 -o "$file" "https://dl.k8s.io/release/$version/bin/linux/$architecture/kubectl" &&
    echo "$(curl -fsSL --retry 3 "https://dl.k8s.io/release/$version/bin/linux/$architecture/kubectl.sha256")  $file" | sha256sum --quiet --check; then
    install -m 0755 "$file" /usr/local/bin/kubectl
    rm "$file"
    return
  fi
  rm "$file"
  echo "kubectl is missing and could not be installed from apt or https://dl.k8s.io: add kubectl $kubectl_oldest or later to PATH" >&2
  return 1
}

# unpack_packages DIR PACKAGE...: unpacks into DIR/usr those packages and dependencies that this machine lacks. Unlike an
# installation, this starts no service and removes no conflicting package. Does nothing if DIR/usr exists.
unpack_packages() (
  local dir=$1 work package
  shift
  [ ! -d "$dir/usr" ] || return 0
  mkdir -p "$dir"
  work=$(mktemp -d "$(realpath "$dir")/download.XXXXXX")
  # shellcheck disable=SC2064
  trap "rm -rf '$work'" EXIT
  cd "$work" || return
  download_missing_packages "$@" 2>/dev/null || { apt-get update -qq && download_missing_packages "$@"; } || return
  mkdir -p root/usr
  shopt -s nullglob
  for package in *.deb; do
    dpkg -x "$package" root || return
  done
  # Older packages still have files in /lib, which is a link into /usr.
  [ ! -d root/lib ] || cp -a root/lib root/usr
  mv root/usr ..
)

download_missing_packages() {
  local plan missing
  plan=$(apt-get install --simulate --no-install-recommends "$@") || return
  mapfile -t missing < <(awk '$1 == "Inst" { print $2 }' <<<"$plan")
  [ ${#missing[@]} -eq 0 ] || apt-get download -qq -o APT::Sandbox::User=root "${missing[@]}"
}
