#!/usr/bin/env bash
# Installs, runs and removes the archive with install.sh on an empty machine.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

upload current.tar.gz /tmp/raftsman.tar.gz
upload current-install.sh /tmp/install.sh
check_package_lifecycle /usr/local 'bash /tmp/install.sh /tmp/raftsman.tar.gz' 'bash /tmp/install.sh --uninstall'
guest rm /tmp/raftsman.tar.gz /tmp/install.sh
