#!/usr/bin/env bash
# Unpacks rsyslog into DIR, for the end-to-end test of log shipping and for `raftsman bench logs`, and writes DIR/rsyslogd,
# which runs it. It is not installed, because that would start a syslog service on this machine.
#
#   scripts/rsyslog.sh [DIR]      default: $RAFTSMAN_RSYSLOG, or ~/.cache/raftsman/rsyslog
set -euo pipefail

# shellcheck source=packages.sh
. "$(dirname "${BASH_SOURCE[0]}")/packages.sh"
dir=${1:-${RAFTSMAN_RSYSLOG:-$HOME/.cache/raftsman/rsyslog}}
unpack_packages "$dir" rsyslog
cat >"$dir/rsyslogd" <<'END'
#!/bin/sh
root=$(dirname "$0")
# Nothing is unpacked on a machine that has rsyslog installed.
[ -x "$root/usr/sbin/rsyslogd" ] || exec /usr/sbin/rsyslogd "$@"
libraries=$(dirname "$root"/usr/lib/*/rsyslog)
LD_LIBRARY_PATH=$libraries exec "$root/usr/sbin/rsyslogd" -M "$libraries/rsyslog" "$@"
END
chmod +x "$dir/rsyslogd"
