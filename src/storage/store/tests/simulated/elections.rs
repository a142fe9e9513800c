//! Tests of when elections happen and when heartbeats are suspended, in simulated time.

use super::{form_cluster, leader, put, wait_ready};
use raftsman_state::store::MemberChange;
use raftsman_store::sim::{self, Client, Crash, World};
use std::time::Duration;

/// Longer than a leader keeps the normal heartbeat interval.
const REST: Duration = Duration::from_secs(5);

/// Covers a pre-vote, a vote and the new leader's first entry.
const ELECTION_MS: u128 = 15;

/// Lets a new cluster rest, and returns its leader. The seeds spread the end of the rest over the heartbeat interval.
async fn rest(world: &World, seed: u64) -> Client {
    form_cluster(world).await;
    let first = leader(world).unwrap();
    let term = first.leadership().term;

    sim::sleep(REST + Duration::from_millis(7 * seed)).await;
    assert_eq!(first.leadership().leading, Some(term), "seed {seed}: an election at rest");

    first
}

/// The time since the leader sent the newest heartbeat that `member` acknowledged.
fn silent_ms(leader: &Client, member: u64) -> u64 {
    leader.status().members.iter().find(|status| status.id == member).unwrap().silent_ms.unwrap()
}

/// The longest time without an acknowledgement from `member` during one second.
async fn longest_silence_ms(leader: &Client, member: u64) -> u64 {
    let mut longest = 0;
    for _ in 0..1_000 {
        sim::sleep(Duration::from_millis(1)).await;
        longest = longest.max(silent_ms(leader, member));
    }

    longest
}

/// Applies `fault` to the leader of a cluster at rest, and returns the milliseconds until another member leads.
fn failover_after_rest(seed: u64, size: u64, fault: fn(&World, u64)) -> u128 {
    sim::run(seed, async move {
        let world = World::new(seed, size, |_| {});
        let first = rest(&world, seed).await;
        let next_term = first.leadership().term + 1;
        let others: Vec<Client> =
            (1..=size).filter(|id| *id != first.member()).filter_map(|id| world.client(id)).collect();

        fault(&world, first.member());
        let start = sim::elapsed();
        let second = loop {
            if let Some(second) = others.iter().find(|other| other.leadership().leading.is_some()) {
                break second;
            }
            assert!(sim::elapsed() - start < Duration::from_secs(3), "seed {seed}: no leader");
            sim::sleep(Duration::from_millis(1)).await;
        };
        let failover = sim::elapsed() - start;

        sim::sleep(Duration::from_secs(2)).await;
        assert_eq!(second.leadership().leading, Some(next_term), "seed {seed}: more than one election");
        second.propose(put("after", "x")).await.unwrap();

        failover.as_millis()
    })
    .unwrap()
}

#[test]
fn exited_leader_is_replaced_when_its_lease_ends() {
    for (seed, size) in (1..=13).zip([3, 5].into_iter().cycle()) {
        let failover = failover_after_rest(seed, size, |world, leader| world.crash(leader, Crash::Process));
        assert!(failover < 170 + ELECTION_MS, "seed {seed}: {failover} ms");
    }
}

#[test]
fn silent_leader_is_replaced_within_lease_and_election_timeout() {
    for seed in 1..=13 {
        let failover = failover_after_rest(seed, 3, World::freeze);
        assert!((200..300 + ELECTION_MS).contains(&failover), "seed {seed}: {failover} ms");
    }
}

/// The followers still receive heartbeats, until the leader suspends them 160 ms after the last acknowledged one.
#[test]
fn leader_that_receives_nothing_is_replaced() {
    let cut_inbound = |world: &World, leader: u64| {
        for follower in world.machines().into_iter().filter(|id| *id != leader) {
            world.partition(follower, leader);
        }
    };

    for seed in 1..=13 {
        let failover = failover_after_rest(seed, 3, cut_inbound);
        assert!(failover < 150 + 300 + ELECTION_MS, "seed {seed}: {failover} ms");
    }
}

/// The pause outlasts the leader's lease, but ends before any follower campaigns.
#[test]
fn short_leader_pause_causes_no_election() {
    for seed in 1..=26 {
        sim::run(seed, async move {
            let world = World::new(seed, 3, |_| {});
            let first = rest(&world, seed).await;
            let term = first.leadership().term;

            // The first pause begins during idle heartbeats, and the second during normal ones.
            for _ in 0..2 {
                world.freeze(first.member());
                sim::sleep(Duration::from_millis(200)).await;
                world.thaw(first.member());

                first.propose(put("after", "x")).await.unwrap();
                sim::sleep(Duration::from_secs(1)).await;
                assert_eq!(first.leadership().leading, Some(term), "seed {seed}");
            }
        })
        .unwrap();
    }
}

/// Depending on the seed, the pause ends up to 220 ms after the last acknowledged heartbeat.
#[test]
fn short_pause_of_all_followers_does_not_suspend_heartbeats() {
    for seed in 1..=13 {
        sim::run(seed, async move {
            let world = World::new(seed, 3, |_| {});
            let first = rest(&world, seed).await;
            let term = first.leadership().term;
            let followers: Vec<u64> = (1..=3).filter(|id| *id != first.member()).collect();

            for follower in &followers {
                world.freeze(*follower);
            }
            sim::sleep(Duration::from_millis(130)).await;
            for follower in &followers {
                world.thaw(*follower);
            }

            sim::sleep(Duration::from_millis(40)).await;
            let silent = silent_ms(&first, followers[0]);
            assert!(silent < 100, "seed {seed}: no heartbeat was acknowledged for {silent} ms");

            sim::sleep(Duration::from_secs(1)).await;
            assert_eq!(first.leadership().leading, Some(term), "seed {seed}");
        })
        .unwrap();
    }
}

#[test]
fn heartbeats_are_idle_only_while_every_member_responds_promptly() {
    sim::run(1, async move {
        let world = World::new(1, 3, |_| {});
        let first = rest(&world, 1).await;
        let followers: Vec<u64> = (1..=3).filter(|id| *id != first.member()).collect();

        // The read lease lasts 100 ms.
        let idle = 85..100;
        assert!(idle.contains(&longest_silence_ms(&first, followers[0]).await));

        world.freeze(followers[1]);
        sim::sleep(Duration::from_millis(130)).await;
        world.thaw(followers[1]);
        assert!(longest_silence_ms(&first, followers[0]).await < 40);

        sim::sleep(REST).await;
        assert!(idle.contains(&longest_silence_ms(&first, followers[0]).await));
    })
    .unwrap();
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
            let name = "m2".to_owned();
            let address = "127.0.0.1:10002".to_owned();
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
