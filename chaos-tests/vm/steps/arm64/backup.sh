#!/usr/bin/env bash
# The encrypted backup that amd64 wrote restores to the same objects.
# shellcheck source=../../lib/arm64.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../lib/arm64.sh"

start_cluster --masters 1 --nodes 1 --restore /amd64/backup --passphrase-file /amd64/passphrase
expect_objects_from_amd64
remove_cluster
