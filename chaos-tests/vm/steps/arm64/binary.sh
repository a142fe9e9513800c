#!/usr/bin/env bash
# The binary starts, and its allocator is built for kernel pages of up to 64 KiB.
# shellcheck source=../../lib/arm64.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../lib/arm64.sh"

raftsman --version

# This kernel has 4 KiB pages, but others have up to 64 KiB.
statistics=$(_RJEM_MALLOC_CONF=stats_print:true raftsman --version 2>&1)
expect_equal "jemalloc" "$(grep '^Page size' <<<"$statistics")" 'Page size: 65536'
