#!/usr/bin/env bash
# Stages "tests" and "timing": the unit and integration tests. The arguments go to nextest.
set -euo pipefail

# shellcheck source=common.sh
. scripts/test/common.sh

if [ $# -eq 0 ] && [ ! -e /proc/sys/net/ipv4/tcp_rto_max_ms ]; then
  skip "the cap on TCP's retransmission timeout: Linux 6.15 is required"
  set -- -- --skip tcp_rto::
fi

status=0
cargo nextest run --locked --cargo-profile trial --workspace --profile short --no-fail-fast --color never "$@" 2>&1 |
  tee "$STAGE_DIR/log" || status=$?

# The summary's skipped tests are the other stage's, and benchmarks.
summary=$(grep -aE '^ +Summary \[' "$STAGE_DIR/log" | tail -n 1) || fail "nextest printed no summary"
[[ $summary =~ ([0-9]+)\ tests?\ run:\ ([0-9]+)\ passed ]] || fail "cannot parse nextest's summary: $summary"
record "${BASH_REMATCH[2]}" $((BASH_REMATCH[1] - BASH_REMATCH[2]))
exit "$status"
