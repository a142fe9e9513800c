//! Tests of which members stop when two histories of a cluster meet.

use crate::harness::{Cluster, certificate, committed, create, key, test_ca, wait_until};
use raftsman_state::store::{MemberChange, Store};
use raftsman_store::{RaftStore, Recovery};
use std::path::Path;
use std::process::Command;

fn has_ended(store: &RaftStore) -> bool {
    store.ended().borrow().is_some()
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistaken_recovery_stops_only_the_recovered_member() {
    let mut cluster = Cluster::start(3, |_| {}).await;
    cluster.crash(1).await;
    cluster.leader().await;
    assert!(committed(&cluster.store(2).propose(create("acknowledged", "x")).await.unwrap()));

    // With another CA the recovery reaches no member, as in a partition.
    let mut isolated = cluster.config(1);
    isolated.tls = certificate(&test_ca(), "m1").into();
    Recovery::plan(&isolated).await.unwrap().execute().await.unwrap();

    cluster.ready(2).await;
    cluster.run(1).await;
    cluster.store(2).yield_if_superseded().await;
    wait_until("the recovered member keeps serving", || has_ended(&cluster.store(1))).await;

    for id in [2, 3] {
        assert!(cluster.store(id).read().await.unwrap().get(&key("acknowledged")).is_some());
        assert!(!has_ended(&cluster.store(id)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn founder_that_is_rolled_back_to_before_the_cluster_grew_stops() {
    let mut cluster = Cluster::start(1, |_| {}).await;
    let snapshot = cluster.directory(1).with_file_name("snapshot");
    cluster.crash(1).await;
    copy(&cluster.directory(1), &snapshot);

    cluster.run(1).await;
    cluster.join(None).await;
    cluster.join(None).await;
    cluster.wait_for_voters(&[1, 2, 3]).await;
    cluster.change(MemberChange::Transfer { to: Some(2) }).await;
    for id in 1..=3 {
        cluster.crash(id).await;
    }

    std::fs::remove_dir_all(cluster.directory(1)).unwrap();
    std::fs::rename(&snapshot, cluster.directory(1)).unwrap();
    cluster.run(1).await;
    cluster.ready(1).await;

    cluster.run(2).await;
    cluster.run(3).await;
    wait_until("the founder keeps serving", || has_ended(&cluster.store(1))).await;
    cluster.ready(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_at_another_address_serves_only_without_its_original() {
    let mut cluster = Cluster::start(1, |_| {}).await;
    cluster.crash(1).await;
    // A recovery flushes the membership.
    Recovery::plan(&cluster.config(1)).await.unwrap().execute().await.unwrap();

    let mut config = cluster.config(1);
    config.data_dir.set_file_name("clone");
    config.members[0].address.set_port(0);
    copy(&cluster.directory(1), &config.data_dir);
    cluster.run(1).await;
    cluster.ready(1).await;

    let clone = RaftStore::open(config.clone()).await.unwrap();
    wait_until("the clone does not hold", || clone.health().borrow().reason.contains("is a clone")).await;
    tokio::task::spawn_blocking(move || clone.crash()).await.unwrap();

    cluster.crash(1).await;
    let moved = RaftStore::open(config).await.unwrap();
    wait_until("the moved member does not serve", || moved.health().borrow().ready).await;
    tokio::task::spawn_blocking(move || moved.crash()).await.unwrap();
}
