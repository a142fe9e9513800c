//! Tests of when elections happen and when heartbeats are suspended, in simulated time.

use super::{form_cluster, leader, put, wait_ready};
use raftsman_state::store::MemberChange;
use raftsman_store::sim::{self, Crash, World};
use std::time::Duration;

/// Lets a cluster rest, kills its leader, and returns the time until another member leads.
fn failover_after_rest(seed: u64) -> Duration {
    sim::run(seed, async move {
        let world = World::new(seed, 3, |_| {});
        form_cluster(&world).await;
        let first = leader(&world).unwrap();
        let term = first.leadership().term;
        sim::sleep(Duration::from_millis(5_000 + 7 * seed)).await;
        assert_eq!(first.leadership().leading, Some(term), "seed {seed}: an election at rest");
        world.crash(first.member(), Crash::Process);
        let start = sim::elapsed();
        let second = loop {
            if let Some(second) = leader(&world) {
                break second;
            }
            assert!(sim::elapsed() - start < Duration::from_secs(3), "seed {seed}: no leader");
            sim::sleep(Duration::from_millis(1)).await;
        };
        let (failover, term) = (sim::elapsed() - start, second.leadership().term);
        sim::sleep(Duration::from_secs(2)).await;
        assert_eq!(second.leadership().leading, Some(term), "seed {seed}: the new leader did not last");
        second.propose(put("after", "x")).await.unwrap();
        failover
    })
    .unwrap()
}

#[test]
fn followers_at_rest_elect_within_lease_and_election_timeout() {
    let mut failovers: Vec<Duration> = (1..=9).map(failover_after_rest).collect();
    failovers.sort_unstable();
    // 160 ms each. The median, because a split vote takes another round.
    assert!(failovers[4] < Duration::from_millis(320), "{failovers:?}");
}

/// The pause outlasts the leader's lease, but ends before any follower campaigns.
#[test]
fn short_leader_pause_causes_no_election() {
    for seed in 1..=30 {
        sim::run(seed, async move {
            let world = World::new(seed, 3, |_| {});
            form_cluster(&world).await;
            let first = leader(&world).unwrap();
            let term = first.leadership().term;
            // The seeds spread the start of the pause over one heartbeat interval.
            sim::sleep(Duration::from_millis(1_000 + seed)).await;
            world.freeze(first.member());
            sim::sleep(Duration::from_millis(190)).await;
            world.thaw(first.member());
            first.propose(put("after", "x")).await.unwrap();
            sim::sleep(Duration::from_secs(1)).await;
            assert_eq!(first.leadership().leading, Some(term), "seed {seed}");
        })
        .unwrap();
    }
}

/// The leader reaches only one follower, without whose vote the other two running members have no quorum. Reads trigger
/// heartbeats too.
#[test]
fn leader_without_quorum_releases_the_follower_that_it_reaches() {
    for seed in 1..=5 {
        sim::run(seed, async move {
            let world = World::new(seed, 5, |_| {});
            form_cluster(&world).await;
            sim::sleep(Duration::from_secs(1)).await;
            let (leaders, followers): (Vec<_>, Vec<_>) =
                (1..=5).filter_map(|id| world.client(id)).partition(|client| client.leadership().leading.is_some());
            let first = &leaders[0];
            world.crash(followers[3].member(), Crash::Process);
            for follower in &followers[1..3] {
                world.partition(first.member(), follower.member());
                world.partition(follower.member(), first.member());
            }
            let start = sim::elapsed();
            while !followers[..3].iter().any(|follower| follower.leadership().leading.is_some()) {
                assert!(sim::elapsed() - start < Duration::from_secs(3), "seed {seed}: no new leader");
                let reader = first.clone();
                let _read = sim::spawn(async move { reader.read().await.is_ok() });
                sim::sleep(Duration::from_millis(20)).await;
            }
        })
        .unwrap();
    }
}

/// openraft advances `last_quorum_acked` only when a peer responds, so a sole voter with an unreachable learner appears
/// to have lost its quorum. Nothing is written, because a replication response would end a suspension.
#[test]
fn sole_voter_does_not_suspend_heartbeats_while_its_learner_is_unreachable() {
    // Enough for a lost heartbeat to time out and for the next ones to be acknowledged.
    const RECOVERY_MS: u64 = 100;
    for seed in 1..=5 {
        sim::run(seed, async move {
            let world = World::new(seed, 1, |_| {});
            form_cluster(&world).await;
            let voter = leader(&world).unwrap();
            let (name, address) = ("m2".to_owned(), "127.0.0.1:10002".to_owned());
            let change = MemberChange::Add { key: name.clone(), name, address, voter: false, replaces: None };
            assert_eq!(voter.change_members(change).await.unwrap().member, 2);
            world.add(2, "m2");
            world.start(2).await.unwrap();
            wait_ready(&world, 2, Duration::from_secs(20)).await;
            sim::sleep(Duration::from_secs(1)).await;
            let learner = || voter.status().members.into_iter().find(|member| member.id == 2 && !member.voter).unwrap();

            // A leader without a quorum sends no heartbeats from 160 to 480 ms and from 800 to 1440 ms.
            let partition_ms = 250 * seed;
            world.partition(1, 2);
            world.partition(2, 1);
            sim::sleep(Duration::from_millis(partition_ms)).await;
            assert!(learner().silent_ms.unwrap() >= partition_ms, "seed {seed}: the learner was reachable");
            world.heal();
            sim::sleep(Duration::from_millis(RECOVERY_MS)).await;
            let silent_ms = learner().silent_ms.unwrap();
            assert!(silent_ms < RECOVERY_MS, "seed {seed}: no heartbeat was acknowledged for {silent_ms} ms");
        })
        .unwrap();
    }
}
