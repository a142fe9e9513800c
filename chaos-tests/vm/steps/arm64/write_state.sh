#!/usr/bin/env bash
# write_state.sh BINARY OUTDIR: runs a cluster, and saves its data directory, a backup and the objects that both must contain.
# Unlike the other steps, it runs on amd64, before the guest boots.
# shellcheck source=../../lib/arm64.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../lib/arm64.sh"

binary=$(realpath "$1")
out=$2
raftsman() { "$binary" "$@"; }

[ ! -e "$cluster_dir" ] || fail "$cluster_dir exists; if an interrupted test left it, run: raftsman down --name $cluster"
trap remove_cluster EXIT

# This machine's images would not run in the guest.
export RAFTSMAN_IMAGES=$out/no-images
mkdir -p "$RAFTSMAN_IMAGES"

start_cluster --masters 1 --nodes 1 --no-sample >/dev/null
raftsman apply -f "$suite/manifests/stored.yaml"

# A clean shutdown flushes these objects to a RocksDB table.
raftsman host stop m1 --name $cluster
[ -n "$(find "$cluster_dir/m1" -name '*.sst')" ] || fail "the master wrote no RocksDB table for the guest to read"
start_cluster >/dev/null

# The master is killed after this write, so the guest must replay it from the Raft log.
raftsman apply -f "$suite/manifests/logged.yaml"
stored_objects >"$out/objects"
expect_match "the objects on amd64" "$(cat "$out/objects")" '^logged .*"source":"raft-log"'

echo 'arm64 test passphrase' >"$out/passphrase"
raftsman backup "$out/backup" --with-keys --passphrase-file "$out/passphrase"

raftsman host kill m1 --name $cluster
raftsman down --name $cluster --keep-data
cp -a "$cluster_dir" "$out/cluster"
