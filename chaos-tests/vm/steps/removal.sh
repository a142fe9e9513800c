#!/usr/bin/env bash
# `raftsman reset` and removing the package leave the machine as it was, except for what the manual says is kept.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

host_state >running-host
! cmp -s empty-host running-host || fail "the running host looks like an empty one, so the comparison proves nothing"

guest raftsman reset --yes --delete-volumes
figure "raftsman reset: $SECONDS s"
host_state | diff empty-host - || fail "the reset left kernel state or processes"
expect_equal "the unit file" "$(unit_property UnitFileState)" disabled

guest 'DEBIAN_FRONTEND=noninteractive apt-get remove --yes --quiet raftsman' >/dev/null
files=$(guest "find /etc /usr/bin /usr/local /usr/lib/systemd /var /run \
  \\( -path '*raftsman*' -o -path '/var/lib/kubelet/*' -o -path '/var/log/pods/*' -o -path '/var/log/containers/*' \\) ! -type d")
# The files of `raftsman deploy` in /run remain unless an earlier step has rebooted the machine.
kept='^/var/lib/raftsman/backups/|^/etc/raftsman/pki/backup.key$|^/run/raftsman-deploy\.(lock|checksums)$'
expect_equal "the remaining files" "$(grep -Ev "$kept" <<<"$files")" ""
failed=$(guest systemctl list-units --failed --no-legend)
expect_equal "failed units" "$failed" ""

# Later steps start from an empty machine with the right time.
guest "rm -rf /var/lib/raftsman /etc/raftsman raftsman-pki; date --set @$EPOCHSECONDS" >/dev/null
rm -r raftsman-pki
