#!/usr/bin/env bash
# Installs the Debian package on an empty machine.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

host_state >empty-host
output=$(install_package current.deb)
figure "upload and apt install: $SECONDS s"
expect_match "apt's output" "$output" 'raftsman deploy -f cluster.yaml'
expect_installed /usr
