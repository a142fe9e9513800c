//! Tests of reclaiming disk space on request.

use crate::harness::{Cluster, key, put, wait_until};
use raftsman_state::store::Store;
use raftsman_state::{Op, Txn};
use std::path::Path;

const MIB: u64 = 1 << 20;

fn bytes_in(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_in(&entry.path()),
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    };
    entries.map(size).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reclaims_space_of_deleted_objects_after_segment_size_change() {
    let mut cluster = Cluster::start(1, |config| config.segment_bytes = 4 * MIB).await;
    cluster.store(1).propose(put("kept", "x")).await.unwrap();
    cluster.crash(1).await;
    cluster.settings = |config| config.segment_bytes = MIB;
    cluster.run(1).await;
    let store = cluster.store(1);
    let directory = cluster.directory(1);
    let text = "x".repeat(400_000);
    for n in 0..60 {
        store.propose(put(&n.to_string(), &text)).await.unwrap();
    }
    assert!(bytes_in(&directory.join("log")) > 20 * MIB);

    store.keep_log_short(true);
    wait_until("the state is written", || store.state_file_bytes() > 15 * MIB).await;
    let mut ops: Vec<Op> = (0..60).map(|n| Op::Delete { key: key(&n.to_string()) }).collect();
    ops.push(Op::Compact { resource: key("kept").resource, floor: u64::MAX });
    store.propose(Txn { ops, ..Txn::default() }).await.unwrap();
    // A write is acknowledged just before it is queued for the state database, so only the next response
    // shows that the rewrite will include the deletions.
    store.propose(put("kept", "x")).await.unwrap();
    store.defragment().await.unwrap();
    wait_until("the space is not freed", || bytes_in(&directory) < 8 * MIB).await;

    drop(store);
    cluster.crash(1).await;
    cluster.run(1).await;
    let view = cluster.store(1).read().await.unwrap();
    assert!(view.get(&key("kept")).is_some() && view.get(&key("0")).is_none());
}
