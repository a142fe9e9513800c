//! Tests of leadership transfers to a named member.

use super::{form_cluster, leader, put, wait_ready};
use raftsman_state::store::{ChangeError, MemberChange};
use raftsman_store::sim::{self, Client, DiskFaults, World};
use std::time::Duration;

/// Forms a cluster, and returns its leader and the ID of a follower.
async fn leader_and_follower(world: &World) -> (Client, u64) {
    form_cluster(world).await;
    let first = leader(world).unwrap();
    let follower = (1..=3).find(|id| *id != first.member()).unwrap();
    (first, follower)
}

/// Commits a write that `member` takes `delay` to store.
async fn write_during_stall(world: &World, leader: &Client, member: u64, delay: Duration) {
    world.set_disk_faults(member, DiskFaults { sync: delay, ..DiskFaults::default() });
    leader.propose(put("during", "x")).await.unwrap();
    sim::sleep(Duration::from_millis(20)).await;
    world.set_disk_faults(member, DiskFaults::default());
}

#[test]
fn transfer_waits_for_a_successor_whose_disk_is_behind() {
    for seed in 1..=5 {
        sim::run(seed, async move {
            let world = World::new(seed, 3, |_| {});
            let (first, successor) = leader_and_follower(&world).await;
            let term = first.leadership().term;
            write_during_stall(&world, &first, successor, Duration::from_secs(2)).await;

            let outcome = first.change_members(MemberChange::Transfer { to: Some(successor) }).await;
            assert_eq!(outcome.map(|outcome| outcome.member), Ok(successor), "seed {seed}");

            sim::sleep(Duration::from_secs(1)).await;
            let leadership = wait_ready(&world, successor, Duration::from_secs(5)).await.leadership();
            assert_eq!(leadership.leading, Some(term + 1), "seed {seed}");
        })
        .unwrap();
    }
}

#[test]
fn waiting_transfer_does_not_delay_another_change() {
    sim::run(1, async {
        let world = World::new(1, 3, |_| {});
        let (first, stalled) = leader_and_follower(&world).await;
        let other = (1..=3).find(|id| ![first.member(), stalled].contains(id)).unwrap();
        write_during_stall(&world, &first, stalled, Duration::from_secs(30)).await;

        let waiting = first.change_members(MemberChange::Transfer { to: Some(stalled) });
        let later = async {
            sim::sleep(Duration::from_secs(1)).await;
            first.change_members(MemberChange::Transfer { to: Some(other) }).await
        };
        let (waiting, outcome) = tokio::join!(waiting, later);

        assert_eq!(outcome.map(|outcome| outcome.member), Ok(other));
        assert!(matches!(waiting, Err(ChangeError::NotLeader { .. })), "{waiting:?}");
    })
    .unwrap();
}

#[test]
fn transfer_to_a_successor_that_stays_behind_is_rejected_without_an_election() {
    sim::run(1, async {
        let world = World::new(1, 3, |_| {});
        let (first, successor) = leader_and_follower(&world).await;
        let term = first.leadership().term;
        write_during_stall(&world, &first, successor, Duration::from_secs(30)).await;

        let error = first.change_members(MemberChange::Transfer { to: Some(successor) }).await.unwrap_err();
        let expected = format!("leadership was not transferred: m{successor} ");
        assert!(matches!(&error, ChangeError::NotYet(reason) if reason.starts_with(&expected)), "{error}");

        first.propose(put("after", "x")).await.unwrap();
        assert_eq!(first.leadership().leading, Some(term));
    })
    .unwrap();
}
