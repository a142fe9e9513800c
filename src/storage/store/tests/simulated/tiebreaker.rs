//! Tests of tiebreakers: voters that lead only while no other member can.

use super::{Acknowledged, assert_contains, form_cluster, leader, wait_ready, write};
use raftsman_state::store::MemberChange;
use raftsman_store::is_tiebreaker;
use raftsman_store::sim::{self, Client, Crash, World};
use std::time::Duration;

const TIEBREAKER: u64 = 3;
const TIMEOUT: Duration = Duration::from_secs(20);

async fn cluster(seed: u64, tiebreakers: &'static [u64]) -> World {
    let world = World::new(seed, 3, move |config| config.tiebreaker = tiebreakers.contains(&config.member));
    form_cluster(&world).await;
    let recorded = |id: u64| tiebreakers.iter().all(|it| is_tiebreaker(&client(&world, id).view(), *it));
    wait_until("the tiebreakers are recorded", || (1..=3).all(recorded)).await;
    world
}

fn client(world: &World, id: u64) -> Client {
    world.client(id).unwrap()
}

fn leads(world: &World, id: u64) -> bool {
    world.client(id).is_some_and(|client| client.leadership().leading.is_some())
}

async fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let start = sim::elapsed();
    while !condition() {
        assert!(sim::elapsed() - start < TIMEOUT, "timed out waiting until {description}");
        sim::sleep(Duration::from_millis(1)).await;
    }
}

/// Returns the leader and the other ordinary member.
async fn ordinary_members(world: &World) -> (u64, u64) {
    wait_until("an ordinary member leads", || leads(world, 1) || leads(world, 2)).await;
    if leads(world, 1) { (1, 2) } else { (2, 1) }
}

/// Stops both ordinary members so that only the tiebreaker has the newest write. Returns the one that lacks it.
async fn leave_newest_write_to_tiebreaker(world: &World, acknowledged: &mut Vec<Acknowledged>) -> u64 {
    let (first, second) = ordinary_members(world).await;
    world.crash(second, Crash::Process);
    assert!(write(&client(world, first), "newest", "1", acknowledged).await);
    world.crash(first, Crash::Process);
    second
}

#[test]
fn an_ordinary_member_campaigns_first() {
    for seed in 0..20 {
        sim::run(seed, async move {
            let world = cluster(seed, &[TIEBREAKER]).await;
            let (first, second) = ordinary_members(&world).await;
            sim::sleep(Duration::from_secs(1)).await;
            let term = client(&world, second).leadership().term;

            world.crash(first, Crash::Process);
            wait_until("the other member leads", || leads(&world, second)).await;
            assert_eq!(client(&world, second).leadership().term, term + 1, "seed {seed}");
        })
        .unwrap();
    }
}

#[test]
fn it_wins_with_the_newest_entries_and_hands_over_without_starting_leader_tasks() {
    for seed in 0..20 {
        sim::run(seed, async move {
            let world = cluster(seed, &[TIEBREAKER]).await;
            let mut acknowledged = Vec::new();
            let behind = leave_newest_write_to_tiebreaker(&world, &mut acknowledged).await;
            let term = client(&world, TIEBREAKER).leadership().term;

            world.start(behind).await.unwrap();
            wait_until("a member leads", || leader(&world).is_some()).await;
            assert!(leads(&world, behind), "seed {seed}");

            sim::sleep(TIMEOUT).await;
            assert_eq!(client(&world, behind).leadership().leading, Some(term + 2), "seed {seed}");
            assert_contains(&client(&world, behind).read().await.unwrap(), &acknowledged, "after the handover");
        })
        .unwrap();
    }
}

#[test]
fn it_leads_until_an_ordinary_member_returns_even_with_an_empty_disk() {
    for seed in 0..10 {
        sim::run(seed, async move {
            let world = cluster(seed, &[2, 3]).await;
            let mut acknowledged = Vec::new();
            wait_until("the ordinary member leads", || leads(&world, 1)).await;

            world.wipe(1);
            wait_until("a tiebreaker leads", || leader(&world).is_some()).await;
            let acting = leader(&world).unwrap();
            let term = acting.leadership().term;
            sim::sleep(TIMEOUT).await;
            assert_eq!(
                acting.leadership().leading,
                Some(term),
                "seed {seed}: tiebreakers do not hand over to each other"
            );

            world.start(1).await.unwrap();
            let start = sim::elapsed();
            while !leads(&world, 1) {
                assert!(write(&acting, "busy", "1", &mut acknowledged).await, "seed {seed}");
                assert!(sim::elapsed() - start < TIMEOUT, "seed {seed}: no handover under constant writes");
            }

            assert_contains(&client(&world, 1).read().await.unwrap(), &acknowledged, "after the handover");
        })
        .unwrap();
    }
}

#[test]
fn a_successor_that_crashes_during_the_handover_stalls_nothing() {
    for seed in 0..40 {
        sim::run(seed, async move {
            let world = cluster(seed, &[TIEBREAKER]).await;
            let mut acknowledged = Vec::new();
            let behind = leave_newest_write_to_tiebreaker(&world, &mut acknowledged).await;

            world.start(behind).await.unwrap();
            let tiebreaker = client(&world, TIEBREAKER);
            wait_until("the tiebreaker wins", || tiebreaker.leadership().leader == Some(TIEBREAKER)).await;

            sim::sleep(Duration::from_millis(2 * seed)).await;
            world.crash(behind, Crash::Process);
            sim::sleep(Duration::from_secs(3)).await;

            // The member that returns may lack entries that only the tiebreaker has.
            let returning = 1 + seed % 2;
            world.start(returning).await.unwrap();
            wait_until("the returning member leads", || leads(&world, returning)).await;
            assert_contains(&client(&world, returning).read().await.unwrap(), &acknowledged, "after the crash");
        })
        .unwrap();
    }
}

#[test]
fn leader_tasks_do_not_wait_for_a_member_that_is_down() {
    sim::run(1, async {
        let world = cluster(1, &[TIEBREAKER]).await;
        let (first, second) = ordinary_members(&world).await;
        world.crash(second, Crash::Process);
        let transfer = client(&world, first).change_members(MemberChange::Transfer { to: None }).await.unwrap();
        assert!(transfer.member == TIEBREAKER && transfer.advice.contains("is a tiebreaker"), "{transfer:?}");
        sim::sleep(Duration::from_millis(300)).await;
        assert!(leads(&world, TIEBREAKER));
        wait_until("leadership returns", || leads(&world, first)).await;
    })
    .unwrap();
}

#[test]
fn the_last_ordinary_member_can_be_removed() {
    sim::run(1, async {
        let world = cluster(1, &[2, 3]).await;
        wait_until("the ordinary member leads", || leads(&world, 1)).await;
        let remove = MemberChange::Remove { member: 1 };
        assert!(client(&world, 1).change_members(remove.clone()).await.is_err(), "it transfers leadership first");
        wait_until("a tiebreaker leads", || leads(&world, 2) || leads(&world, 3)).await;
        client(&world, if leads(&world, 2) { 2 } else { 3 }).change_members(remove).await.unwrap();
        assert!(write(&wait_ready(&world, 3, TIMEOUT).await, "after", "1", &mut Vec::new()).await);
    })
    .unwrap();
}

#[test]
fn the_leader_keeps_only_the_history_that_a_small_member_can_hold() {
    sim::run(1, async {
        let world = cluster(1, &[TIEBREAKER]).await;
        let leader = client(&world, ordinary_members(&world).await.0);
        for _ in 0..50 {
            assert!(write(&leader, "large", &"x".repeat(10_000), &mut Vec::new()).await);
        }

        sim::sleep(Duration::from_secs(5)).await;
        let history = || client(&world, TIEBREAKER).view().history_bytes();
        assert!(history() > 400_000);

        leader.limit_history(100_000);
        wait_until("the history is compacted", || history() < 120_000).await;
    })
    .unwrap();
}

/// Only the tiebreaker can win, because it has the newest entry. The old leader's probes restart its campaign delay.
#[test]
fn it_campaigns_between_the_probes_of_a_leader_without_quorum() {
    for seed in 0..5 {
        sim::run(seed, async move {
            let world = World::new(seed, 5, |config| config.tiebreaker = config.member == TIEBREAKER);
            form_cluster(&world).await;
            sim::sleep(Duration::from_secs(2)).await;

            let first = leader(&world).unwrap();
            let others: Vec<u64> = (1..=5).filter(|id| ![first.member(), TIEBREAKER].contains(id)).collect();

            world.crash(others[2], Crash::Process);
            for id in &others[..2] {
                world.partition(first.member(), *id);
                world.partition(*id, first.member());
            }

            let _write = sim::spawn(async move { write(&first, "uncommitted", "1", &mut Vec::new()).await });
            wait_until("another member leads", || others.iter().any(|id| leads(&world, *id))).await;
        })
        .unwrap();
    }
}
