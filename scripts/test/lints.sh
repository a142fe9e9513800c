#!/usr/bin/env bash
# Stage "lints": format and static checks.
set -euo pipefail

# shellcheck source=common.sh
. scripts/test/common.sh

check_shell_syntax() {
  printf '%s\n' scripts/*.sh .ci/run scripts/images/*/files/usr/local/bin/* | xargs -n 1 bash -n
}

# Neither the binary nor its manual pages need to be installed where the unit expects them.
check_systemd_unit() {
  cp scripts/raftsman{,-routes}.service "$STAGE_DIR" &&
    sed -i "s|/usr/local/bin/raftsman|$RAFTSMAN|" "$STAGE_DIR"/raftsman{,-routes}.service &&
    systemd-analyze verify --man=no "$STAGE_DIR"/raftsman{,-routes}.service
}

check rustfmt cargo fmt --all --check
check "shell syntax" check_shell_syntax
check "systemd unit" check_systemd_unit
check scripts scripts/lint.sh

if command -v cargo-deny >/dev/null; then
  check dependencies cargo-deny --locked check --hide-inclusion-graph licenses bans sources
else
  skip "dependencies: cargo-deny is not installed"
fi

check clippy cargo clippy --locked --profile trial --workspace --all-targets -- -D warnings
