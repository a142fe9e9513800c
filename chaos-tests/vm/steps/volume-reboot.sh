#!/usr/bin/env bash
# The VM reboots while its pod writes to a replicated volume.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

wait_for_rows
first_line=$(wc -l <console.log)
shut_down_and_restart
wait_for_ssh

expect_no_lost_row
expect_clean_shutdown
# The journal ends before the last unmounts.
expect_no_match "the console" "$(tail -n "+$first_line" console.log)" "$storage_errors"
figure "reboot with a replicated volume: $(acknowledged_count) rows acknowledged, none lost"
