# Installs and builds what the selected stages need, since they cannot download anything themselves.
# shellcheck shell=bash

# shellcheck source=../packages.sh
. scripts/packages.sh
# shellcheck source=../rust.sh
. scripts/rust.sh
# shellcheck source=../rocksdb.sh
. scripts/rocksdb.sh

kubectl_stages=(upgrade formats operator pod-faults e2e networks deploy chaos explore tenants federation s3 opensearch postgres ecosystem volumes)

require_third_party_programs() {
  if selected s3; then
    RAFTSMAN_WEED=${RAFTSMAN_WEED:-$(command -v weed)} ||
      fail "weed was not found: install SeaweedFS (conda-forge has it), or set RAFTSMAN_WEED to the binary's path"
    export RAFTSMAN_WEED
  fi
  if { selected differential-api && ! hash kube-apiserver etcd kubectl; } ||
    { selected differential-controllers && ! hash kube-apiserver kube-controller-manager etcd kubectl; } ||
    { selected differential-pods && ! hash kube-apiserver kubelet etcd kubectl; }; then
    fail "run 'micromamba create -p DIR -c conda-forge kubernetes-server kubernetes-node kubernetes-client etcd', and add DIR/bin to the PATH"
  fi
  if selected opensearch && [ ! -d "${RAFTSMAN_OPENSEARCH:-}/libexec/opensearch" ]; then
    fail "OpenSearch was not found: run 'micromamba create -p DIR -c conda-forge opensearch', and set RAFTSMAN_OPENSEARCH to DIR"
  fi
  if selected ecosystem && ! [[ -x ${RAFTSMAN_ECOSYSTEM:-}/bin/prometheus && -x ${RAFTSMAN_ECOSYSTEM:-}/bin/traefik ]]; then
    fail "Prometheus or Traefik was not found: run 'micromamba create -p DIR -c conda-forge prometheus traefik', and set RAFTSMAN_ECOSYSTEM to DIR"
  fi
}

# Installing the package would start a web server on this machine.
unpack_nginx() {
  local prefix=$HOME/.cache/raftsman/nginx
  PATH=$PATH:$prefix/usr/sbin
  unpack_packages "$prefix" nginx
}

# Installing the package would start an Alertmanager on this machine.
unpack_alertmanager() {
  local prefix=$HOME/.cache/raftsman/alertmanager
  unpack_packages "$prefix" prometheus-alertmanager || return

  # Debian's build reads its templates from /usr/share.
  mkdir -p "$prefix/bin"
  cat >"$prefix/bin/prometheus-alertmanager" <<END
#!/bin/sh
exec unshare --mount sh -ec 'mount --bind "\$0/share" /usr/share; exec "\$0/bin/prometheus-alertmanager" "\$@"' "$prefix/usr" "\$@"
END
  chmod +x "$prefix/bin/prometheus-alertmanager"
  PATH=$PATH:$prefix/bin
}

# Installing the package would start containerd on this machine. Packages that the machine already has are not unpacked.
unpack_containerd() {
  local prefix=$HOME/.cache/raftsman/containerd
  unpack_packages "$prefix" containerd runc containernetworking-plugins || return

  PATH=$PATH:$prefix/usr/bin:$prefix/usr/sbin
  export CNI_PATH=/usr/lib/cni
  if [ -d "$prefix$CNI_PATH" ]; then CNI_PATH=$prefix$CNI_PATH; fi
}

install_tools() {
  local packages=("${build_packages[@]}" "${test_packages[@]}") components=()
  if selected "${kubectl_stages[@]}"; then packages+=("${chaos_packages[@]}"); fi
  if selected e2e networks deploy volumes; then packages+=("${e2e_packages[@]}"); fi
  if selected networks deploy; then packages+=(socat); fi
  if selected differential-api differential-controllers differential-pods; then packages+=(openssl python3); fi
  if selected differential-{api,controllers,pods,gateway}; then packages+=(python3-yaml); fi
  if selected explore; then packages+=(etcd-client postgresql-client); fi
  if selected packages; then packages+=(binutils dpkg-dev rpm); fi
  if selected lints; then
    packages+=(git shellcheck python3-venv python3-yaml systemd)
    components=(clippy rustfmt)
  fi

  install_packages "${packages[@]}" || fail "apt-get failed to install the missing packages: check that a package mirror is reachable"
  install_rust "${components[@]}" || fail "Rust $minimum_rust or later is required: see https://rustup.rs"
  if selected tests timing; then install_nextest || fail "cargo-nextest is required: see https://nexte.st"; fi
  if selected "${kubectl_stages[@]}"; then install_kubectl || fail "the end-to-end tests require kubectl"; fi
  if selected federation; then install_conda_program helm kubernetes-helm || fail "Helm is required"; fi
  if selected networks deploy volumes; then scripts/sshd.sh; fi
  if selected differential-pods; then unpack_containerd || fail "failed to download Debian's containerd"; fi
  if selected differential-gateway; then unpack_nginx || fail "failed to download Debian's nginx"; fi
  if selected ecosystem; then scripts/promtool.sh --version; fi
  if selected e2e; then
    scripts/sshd.sh
    scripts/rsyslog.sh
    unpack_alertmanager || fail "failed to download Debian's Alertmanager"
  fi
}

build_images() {
  local names=()
  if selected smoke "${kubectl_stages[@]}" && ! selected upgrade formats; then names+=(mariadb tomcat-sample); fi
  if selected "${kubectl_stages[@]}"; then names+=(busybox pause python); fi
  if selected differential-pods; then names+=(busybox pause); fi
  if selected explore; then names+=(etcd postgres redis); fi
  if selected s3 postgres volumes; then names+=(postgres); fi
  if selected ecosystem; then names+=(patroni); fi

  [ ${#names[@]} -eq 0 ] || start_job images scripts/images.sh "$RAFTSMAN_IMAGES" "${names[@]}"
}

build_binaries() {
  local targets=(--bins)
  if selected tests timing; then targets+=(--tests); fi

  use_rocksdb trial || fail "failed to build RocksDB; see the output above"
  # Includes the crates that only `cargo metadata` reads, which nextest runs.
  cargo fetch --locked
  use_script_settings
  cargo build --locked --profile trial --workspace "${targets[@]}" --features "$test_features" ||
    fail "the build failed; see the output above"

  export RAFTSMAN=${RAFTSMAN:-$CARGO_TARGET_DIR/trial/raftsman}
  PATH=$CARGO_TARGET_DIR/trial:$PATH
  echo "testing $("$RAFTSMAN" --version) at $RAFTSMAN"
}

build_old_binaries() {
  local format binary
  if selected upgrade && [ -z "${RAFTSMAN_PREVIOUS:-}" ]; then
    RAFTSMAN_PREVIOUS=$(scripts/old_binary.sh)
    export RAFTSMAN_PREVIOUS
  fi

  selected formats || return 0
  for format in 1 2 3 4; do
    binary=$(scripts/old_binary.sh --format $format)
    export "RAFTSMAN_FORMAT_$format=$binary"
  done
}

prepare() {
  export RAFTSMAN_IMAGES=${RAFTSMAN_IMAGES:-$HOME/.cache/raftsman/images}
  require_third_party_programs

  heading install
  install_tools

  heading build
  build_images
  build_old_binaries
  build_binaries
  if [[ -v running[images] ]]; then await_job images || fail "failed to build the images; see the output above"; fi
}
