#!/usr/bin/env bash
# Installs, runs and removes the .rpm on an empty machine.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

upload current.rpm /tmp/raftsman.rpm
# On Debian, RPM's database does not know /bin/sh, and no file trigger reloads systemd after a unit is removed.
check_package_lifecycle /usr 'rpm --upgrade --replacepkgs --nodeps /tmp/raftsman.rpm' 'rpm --erase raftsman; systemctl daemon-reload'
guest rm /tmp/raftsman.rpm
