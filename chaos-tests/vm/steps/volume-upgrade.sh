#!/usr/bin/env bash
# A new binary replaces the process that serves a replicated volume, while the pod writes.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

writer=$(writer_id)
process=$(volume_process)
first_line=$(acknowledged_count)

# One more byte makes another binary for `deploy`, and leaves the program as it is.
{ cat "$raftsman"; echo; } >next
chmod +x next
mv next "$(realpath "$raftsman")"
upload "$raftsman" /usr/bin/raftsman.new
guest 'chmod +x /usr/bin/raftsman.new; mv /usr/bin/raftsman.new /usr/bin/raftsman'
deploy

expect_no_lost_row
[ "$(volume_process)" != "$process" ] || fail "the old volume process still runs"
guest "test /proc/$(volume_process)/exe -ef /usr/bin/raftsman" || fail "the volume process does not run the new binary"
expect_equal "the writer's container" "$(writer_id)" "$writer"
figure "longest pause of synced writes during an upgrade of three hosts: $(longest_pause "$first_line") s"
