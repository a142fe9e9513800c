#!/usr/bin/env bash
# Unpacks sshd, sudo and what they need into DIR, for the end-to-end test of `raftsman deploy`. They are not installed,
# because that would start an SSH server on this machine.
#
#   scripts/sshd.sh [DIR]      default: $RAFTSMAN_SSHD, or ~/.cache/raftsman/sshd
set -euo pipefail

# shellcheck source=packages.sh
. "$(dirname "${BASH_SOURCE[0]}")/packages.sh"
unpack_packages "${1:-${RAFTSMAN_SSHD:-$HOME/.cache/raftsman/sshd}}" openssh-server sudo
