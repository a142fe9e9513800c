//! Tests of mixed-version clusters, as during a rolling upgrade.

use crate::harness::{Cluster, committed, create, key};
use raftsman_state::level::{self, LEVEL, OLDEST_PEER};
use raftsman_state::store::{Store, StoreError};
use raftsman_store::RaftStore;
use std::time::Duration;

/// Reports each member's level, lets the leader raise the cluster level if all members support it, and returns the
/// cluster level.
async fn report_levels(cluster: &Cluster, levels: [u32; 3]) -> u32 {
    for (id, level) in (1..).zip(levels) {
        let view = cluster.store(id).read().await.unwrap();
        if let Some(txn) = level::report(&view, id, level, "0.0.0") {
            assert!(committed(&cluster.store(id).propose(txn).await.unwrap()));
        }
    }

    let leader = cluster.leader().await;
    let store = cluster.store(leader);
    let view = store.read().await.unwrap();
    let term = store.leadership().borrow().leading.unwrap();
    if let Some(txn) = level::raise(&view, &[1, 2, 3], term) {
        assert!(committed(&store.propose(txn).await.unwrap()));
    }

    level::cluster_level(&store.read().await.unwrap())
}

async fn assert_serves(cluster: &Cluster, round: &str) {
    for id in 1..=3 {
        let name = format!("{round}-{id}");
        assert!(committed(&cluster.store(id).propose(create(&name, "x")).await.unwrap()));
        for other in 1..=3 {
            assert!(cluster.store(other).read().await.unwrap().get(&key(&name)).is_some(), "{name} at {other}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_cluster_serves_raises_level_when_upgraded_and_rejects_downgrade() {
    let mut cluster = Cluster::start(3, |config| config.level = 1).await;
    assert_eq!(report_levels(&cluster, [1, 1, 1]).await, 1);

    // Upgrade the members one by one.
    cluster.settings = |config| config.level = 2;
    for (new, levels) in [(2, [1, 2, 1]), (3, [1, 2, 2])] {
        cluster.crash(new).await;
        cluster.run(new).await;
        cluster.ready(new).await;
        assert_eq!(report_levels(&cluster, levels).await, 1, "the level was raised with an old member in the cluster");
        assert_serves(&cluster, &format!("with-{new}")).await;
    }

    // An old member can still restart without upgrading.
    cluster.settings = |config| config.level = 1;
    cluster.crash(1).await;
    cluster.run(1).await;
    cluster.ready(1).await;
    assert_serves(&cluster, "old-again").await;

    cluster.settings = |config| config.level = 2;
    cluster.crash(1).await;
    cluster.run(1).await;
    cluster.ready(1).await;
    assert_eq!(report_levels(&cluster, [2, 2, 2]).await, 2);
    assert_serves(&cluster, "all-new").await;

    // From now on an old binary is rejected: it could not read the stored data.
    let old = 3;
    let store = cluster.store(old);
    store.shutdown().await;
    drop(store);
    cluster.crash(old).await;

    cluster.settings = |config| config.level = 1;
    // Repeated, to check that a failed open leaves nothing behind that affects the next.
    for _ in 0..10 {
        let refused = RaftStore::open(cluster.config(old)).await.err();
        assert!(matches!(refused, Some(StoreError::TooOld { required: 2, supported: 1 })), "{refused:?}");
    }

    cluster.settings = |config| config.level = 2;
    cluster.run(old).await;
    cluster.ready(old).await;
    assert_serves(&cluster, "back").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_binary_stops_at_entry_that_raises_level() {
    let mut cluster = Cluster::start(1, |config| config.level = 1).await;
    let store = cluster.store(1);
    let report = level::report(&store.read().await.unwrap(), 1, 2, "0.0.0").unwrap();
    assert!(committed(&store.propose(report).await.unwrap()));

    let term = store.leadership().borrow().leading.unwrap();
    let raise = level::raise(&store.read().await.unwrap(), &[1], term).unwrap();
    assert!(store.propose(raise).await.is_err());
    assert!(store.propose(create("later", "x")).await.is_err());
    drop(store);

    // After a restart the member stops at the same entry, until its binary is upgraded.
    for again in [false, true] {
        if again {
            cluster.crash(1).await;
            cluster.run(1).await;
        }

        let store = cluster.store(1);
        let mut ended = store.ended();
        let ended = tokio::time::timeout(Duration::from_secs(20), ended.wait_for(Option::is_some)).await;
        let reason = ended.unwrap().unwrap().clone();
        assert!(matches!(reason, Some(StoreError::TooOld { required: 2, supported: 1 })), "{reason:?}");
        assert_eq!(level::cluster_level(&store.view()), 0, "the member applied an unsupported level");
    }

    cluster.settings = |config| config.level = 2;
    cluster.crash(1).await;
    cluster.run(1).await;
    cluster.ready(1).await;
    assert_eq!(level::cluster_level(&cluster.store(1).read().await.unwrap()), 2);
}

/// Checks that nothing passes between member 3 and the two others, in either direction.
async fn assert_third_is_excluded(cluster: &Cluster, name: &str) {
    let before = cluster.store(3).status().last_log;

    for id in [1, 2] {
        cluster.ready(id).await;
    }
    assert!(committed(&cluster.store(1).propose(create(name, "x")).await.unwrap()));

    // The read retries until its timeout, in which time a member catches up and campaigns many times.
    assert!(cluster.store(3).read().await.is_err());
    assert_eq!(cluster.store(3).status().last_log, before);
    assert_eq!(cluster.store(3).leadership().borrow().leading, None);
}

/// Stops all members, and starts the first two with the current protocol and the third with the old one.
async fn restart_with_old_third(cluster: &mut Cluster) {
    for id in 1..=3 {
        cluster.crash(id).await;
    }

    cluster.run_old(3).await;
    cluster.run(1).await;
    cluster.run(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn below_the_window_only_this_release_takes_part() {
    let mut cluster = Cluster::start(3, |_| ()).await;
    assert_eq!(report_levels(&cluster, [OLDEST_PEER - 1; 3]).await, OLDEST_PEER - 1);
    assert_serves(&cluster, "old").await;

    restart_with_old_third(&mut cluster).await;
    assert_third_is_excluded(&cluster, "below").await;

    // The level rises without the old member, which stays excluded.
    let leader = cluster.store(if cluster.store(1).leadership().borrow().leading.is_some() { 1 } else { 2 });
    for id in [1, 2] {
        leader.propose(level::report(&leader.view(), id, LEVEL, "").unwrap()).await.unwrap();
    }
    let term = leader.leadership().borrow().term;
    let raise = level::raise(&leader.read().await.unwrap(), &[1, 2], term).unwrap();
    assert!(committed(&leader.propose(raise).await.unwrap()));
    assert_third_is_excluded(&cluster, "above").await;

    cluster.upgrade_old().await;
    cluster.ready(3).await;
    assert_serves(&cluster, "upgraded").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_member_gives_no_quorum_below_the_window() {
    let mut cluster = Cluster::start(3, |_| ()).await;
    assert_eq!(report_levels(&cluster, [OLDEST_PEER - 1; 3]).await, OLDEST_PEER - 1);
    for id in 1..=3 {
        cluster.crash(id).await;
    }

    cluster.run_old(3).await;
    cluster.run(1).await;
    let (new, old) = (cluster.store(1), cluster.store(3));
    let (new_read, old_read) = tokio::join!(new.read(), old.read());
    assert!(new_read.is_err() && old_read.is_err());

    // As for a member that has missed the entry which raised the level.
    new.confirm_cluster_level();
    cluster.ready(1).await;
    cluster.ready(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oldest_release_takes_part_at_its_level() {
    let mut cluster = Cluster::start(3, |_| ()).await;
    assert_eq!(report_levels(&cluster, [OLDEST_PEER; 3]).await, OLDEST_PEER);
    assert_serves(&cluster, "before").await;

    cluster.crash(3).await;
    cluster.run_old(3).await;
    cluster.ready(3).await;
    assert_serves(&cluster, "mixed").await;
}
