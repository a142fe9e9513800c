//! What `/metrics` shows of a cluster's life, and what reads and writes cost.

use crate::harness::{Cluster, committed, create, key, put, until};
use raftsman_store::border::{Store, StoreError};

/// One value of a member's metrics, by its name with labels.
fn shown(cluster: &Cluster, member: u64, name: &str) -> Option<u64> {
    let metrics = cluster.store(member).metrics();
    metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

fn value(cluster: &Cluster, member: u64, name: &str) -> u64 {
    shown(cluster, member, name).unwrap_or_else(|| panic!("{name} is not in\n{}", cluster.store(member).metrics()))
}

/// As whoever leads now has it: on a busy machine that may be another one than before.
fn lag(cluster: &Cluster, follower: u64) -> Option<u64> {
    let name = format!("raftsman_raft_follower_lag_entries{{member=\"{follower}\"}}");
    cluster.ids().into_iter().filter(|id| *id != follower).find_map(|id| shown(cluster, id, &name))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_tell_of_writes_snapshots_lag_and_elections() {
    let mut cluster = Cluster::start(3, |config| config.snapshot_every = 64).await;
    let leader = cluster.leader().await;
    for n in 0..200 {
        cluster.store(leader).propose(put(&format!("k{}", n % 20), "x")).await.unwrap();
    }
    for id in 1..=3 {
        let applied = || value(&cluster, id, "raftsman_raft_entries_applied_total") >= 200;
        until("a member does not apply", applied).await;
        for histogram in [
            "raftsman_raft_log_fsync_duration_seconds_count",
            "raftsman_raft_commit_duration_seconds_count",
            "raftsman_raft_apply_duration_seconds_count",
            "raftsman_store_snapshot_duration_seconds_count",
        ] {
            until(histogram, || value(&cluster, id, histogram) > 0).await;
        }
        for directory in ["log", "state", "snapshots"] {
            let bytes = || value(&cluster, id, &format!("raftsman_store_disk_bytes{{directory=\"{directory}\"}}"));
            until(directory, || bytes() > 0).await;
        }
        assert_eq!(value(&cluster, id, "raftsman_raft_is_leader"), u64::from(id == leader));
    }

    let stopped = cluster.follower().await;
    let other = cluster.ids().into_iter().find(|id| *id != leader && *id != stopped).unwrap();
    cluster.crash(stopped).await;
    for n in 0..50 {
        cluster.store(leader).propose(put(&format!("k{}", n % 20), "y")).await.unwrap();
    }
    until("the one that runs lags", || [leader, other].into_iter().any(|id| lag(&cluster, id) == Some(0))).await;
    until("the stopped one does not lag", || lag(&cluster, stopped) >= Some(50)).await;
    cluster.run(stopped).await;
    cluster.ready(stopped).await;
    until("it does not catch up", || (1..=3).filter(|id| lag(&cluster, *id) == Some(0)).count() >= 2).await;

    let leader = cluster.leader().await;
    let other = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let name = "raftsman_raft_leader_changes_total";
    let (before, term) = (value(&cluster, other, name), value(&cluster, other, "raftsman_raft_term"));
    cluster.crash(leader).await;
    let next = cluster.leader().await;
    until("the change of the leader is not counted", || value(&cluster, other, name) > before).await;
    assert!(value(&cluster, next, "raftsman_raft_term") > term);
    assert_eq!(value(&cluster, next, "raftsman_raft_is_leader"), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_come_at_the_same_time_share_syncs() {
    let cluster = Cluster::start(3, |_| {}).await;
    let leader = cluster.leader().await;
    let store = cluster.store(leader);
    // Begins its session.
    assert!(committed(&store.propose(create("a", "x")).await.unwrap()));
    let syncs = || value(&cluster, leader, "raftsman_raft_log_fsync_duration_seconds_count");
    let entries = || value(&cluster, leader, "raftsman_raft_log_entries_written_total");
    let before = (syncs(), entries());
    for _ in 0..20 {
        let writes = (0..64).map(|writer| store.propose(put(&format!("k{writer}"), "x")));
        for outcome in futures::future::join_all(writes).await {
            assert!(committed(&outcome.unwrap()));
        }
    }
    // The others may have written them before.
    until("the leader does not write them", || entries() >= before.1 + 20 * 64).await;
    let (syncs, entries) = (syncs() - before.0, entries() - before.1);
    println!("{syncs} syncs for {entries} entries");
    assert!(syncs > 0 && syncs * 4 <= entries, "{syncs} syncs for {entries} entries");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_that_wait_at_the_same_time_share_rounds() {
    let cluster = Cluster::start(3, |config| config.lease_reads = false).await;
    let follower = cluster.follower().await;
    let store = cluster.store(follower);
    assert!(committed(&store.propose(create("a", "x")).await.unwrap()));
    let rounds = || value(&cluster, follower, "raftsman_store_read_rounds_total");
    let before = rounds();
    for round in 0..10 {
        let reads = (0..64).map(|_| store.read());
        for view in futures::future::join_all(reads).await {
            assert!(view.unwrap().get(&key("a")).is_some(), "round {round}");
        }
    }
    let taken = rounds() - before;
    // The first of each 64 may go alone; and the member asks for its own health once a second.
    assert!((10..=40).contains(&taken), "{taken} rounds for 640 reads");
    println!("{taken} rounds for 640 reads");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_no_message_could_carry_is_refused_and_the_cluster_goes_on() {
    let cluster = Cluster::start(3, |_| {}).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    for (id, name) in [(leader, "led"), (follower, "forwarded")] {
        let refused = cluster.store(id).propose(put(name, &"x".repeat((8 << 20) + 1))).await.err().unwrap();
        // Whoever is told to come back would repeat what never fits.
        assert!(matches!(refused, StoreError::TooLarge { bytes, most: 8_388_608 } if bytes > 8 << 20), "{refused}");
        // One that fits reaches everybody, and so does what comes after it.
        assert!(committed(&cluster.store(id).propose(put(name, &"x".repeat(15 << 19))).await.unwrap()));
        assert!(committed(&cluster.store(id).propose(put(&format!("{name}-after"), "x")).await.unwrap()));
        for other in 1..=3 {
            let view = cluster.store(other).read().await.unwrap();
            assert!(view.get(&key(name)).is_some() && view.get(&key(&format!("{name}-after"))).is_some());
        }
    }
}
