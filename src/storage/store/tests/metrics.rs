//! Tests of the store's metrics, and of the batching of reads and writes.

use crate::harness::{Cluster, committed, create, key, put, stable_leader, wait_until};
use raftsman_state::store::{Store, StoreError};

/// Returns a member's metric by name, including labels.
fn try_metric(cluster: &Cluster, member: u64, name: &str) -> Option<u64> {
    let metrics = cluster.store(member).metrics();
    metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

fn metric(cluster: &Cluster, member: u64, name: &str) -> u64 {
    try_metric(cluster, member, name).unwrap_or_else(|| panic!("{name} is not in\n{}", cluster.store(member).metrics()))
}

/// Returns the follower's lag as the current leader reports it. On a busy machine the leader may have changed.
fn lag(cluster: &Cluster, follower: u64) -> Option<u64> {
    let name = format!("raftsman_raft_follower_lag_entries{{member=\"{follower}\"}}");
    cluster.ids().into_iter().filter(|id| *id != follower).find_map(|id| try_metric(cluster, id, &name))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_report_writes_snapshots_lag_and_elections() {
    let mut cluster = Cluster::start(3, |config| {
        stable_leader(config);
        config.snapshot_every = 64;
    })
    .await;
    let leader = cluster.leader().await;
    for n in 0..200 {
        cluster.store(leader).propose(put(&format!("k{}", n % 20), "x")).await.unwrap();
    }

    for id in 1..=3 {
        let applied = || metric(&cluster, id, "raftsman_raft_entries_applied_total") >= 200;
        wait_until("a member does not apply", applied).await;
        for histogram in [
            "raftsman_raft_log_fsync_duration_seconds_count",
            "raftsman_raft_commit_duration_seconds_count",
            "raftsman_raft_apply_duration_seconds_count",
            "raftsman_store_snapshot_duration_seconds_count",
        ] {
            wait_until(histogram, || metric(&cluster, id, histogram) > 0).await;
        }

        for directory in ["log", "state", "snapshots"] {
            let bytes = || metric(&cluster, id, &format!("raftsman_store_disk_bytes{{directory=\"{directory}\"}}"));
            wait_until(directory, || bytes() > 0).await;
        }

        assert_eq!(metric(&cluster, id, "raftsman_raft_is_leader"), u64::from(id == leader));
    }

    let stopped = cluster.follower().await;
    let other = cluster.ids().into_iter().find(|id| *id != leader && *id != stopped).unwrap();
    cluster.crash(stopped).await;
    for n in 0..50 {
        cluster.store(leader).propose(put(&format!("k{}", n % 20), "y")).await.unwrap();
    }

    wait_until("the running follower lags", || [leader, other].into_iter().any(|id| lag(&cluster, id) == Some(0)))
        .await;
    wait_until("the stopped follower does not lag", || lag(&cluster, stopped) >= Some(50)).await;

    cluster.run(stopped).await;
    cluster.ready(stopped).await;
    wait_until("the restarted follower does not catch up", || {
        (1..=3).filter(|id| lag(&cluster, *id) == Some(0)).count() >= 2
    })
    .await;

    let leader = cluster.leader().await;
    let other = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let name = "raftsman_raft_leader_changes_total";
    let before = metric(&cluster, other, name);
    let term = metric(&cluster, other, "raftsman_raft_term");

    cluster.crash(leader).await;
    let next = cluster.leader().await;
    wait_until("the change of the leader is not counted", || metric(&cluster, other, name) > before).await;
    assert!(metric(&cluster, next, "raftsman_raft_term") > term);
    assert_eq!(metric(&cluster, next, "raftsman_raft_is_leader"), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writes_share_fsyncs() {
    let cluster = Cluster::start(3, |_| {}).await;
    let leader = cluster.leader().await;
    let store = cluster.store(leader);
    // The first write opens the session.
    assert!(committed(&store.propose(create("a", "x")).await.unwrap()));

    let syncs = || metric(&cluster, leader, "raftsman_raft_log_fsync_duration_seconds_count");
    let entries = || metric(&cluster, leader, "raftsman_raft_log_entries_written_total");
    let before = (syncs(), entries());

    for _ in 0..20 {
        let writes = (0..64).map(|writer| store.propose(put(&format!("k{writer}"), "x")));
        for outcome in futures::future::join_all(writes).await {
            assert!(committed(&outcome.unwrap()));
        }
    }

    // The followers may have written the entries before the leader.
    wait_until("the leader has not written the entries", || entries() >= before.1 + 20 * 64).await;
    let syncs = syncs() - before.0;
    let entries = entries() - before.1;
    println!("{syncs} syncs for {entries} entries");
    assert!(syncs > 0 && syncs * 4 <= entries, "{syncs} syncs for {entries} entries");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_reads_share_rounds() {
    let cluster = Cluster::start(3, |config| config.lease_reads = false).await;
    let follower = cluster.follower().await;
    let store = cluster.store(follower);
    assert!(committed(&store.propose(create("a", "x")).await.unwrap()));

    let rounds = || metric(&cluster, follower, "raftsman_store_read_rounds_total");
    let before = rounds();

    for round in 0..10 {
        let reads = (0..64).map(|_| store.read());
        for view in futures::future::join_all(reads).await {
            assert!(view.unwrap().get(&key("a")).is_some(), "round {round}");
        }
    }

    let taken = rounds() - before;
    // The first of each 64 reads may get its own round, and the health check adds one per second.
    assert!((10..=40).contains(&taken), "{taken} rounds for 640 reads");
    println!("{taken} rounds for 640 reads");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_write_is_rejected_and_cluster_continues() {
    let cluster = Cluster::start(3, |_| {}).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;

    for (id, name) in [(leader, "led"), (follower, "forwarded")] {
        let refused = cluster.store(id).propose(put(name, &"x".repeat((8 << 20) + 1))).await.err().unwrap();
        // The error must not be retryable: this write can never fit.
        assert!(matches!(refused, StoreError::TooLarge { bytes, limit: 8_388_608 } if bytes > 8 << 20), "{refused}");

        // A write that fits is replicated to all members, and so is the next one.
        assert!(committed(&cluster.store(id).propose(put(name, &"x".repeat(15 << 19))).await.unwrap()));
        assert!(committed(&cluster.store(id).propose(put(&format!("{name}-after"), "x")).await.unwrap()));
        for other in 1..=3 {
            let view = cluster.store(other).read().await.unwrap();
            assert!(view.get(&key(name)).is_some() && view.get(&key(&format!("{name}-after"))).is_some());
        }
    }
}
