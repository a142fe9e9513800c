//! Tests that all queues are bounded.

use super::{form_cluster, leader, put};
use raftsman_state::store::StoreError;
use raftsman_store::sim::{self, Client, Crash, World};
use std::sync::Arc;
use std::time::Duration;

#[test]
fn reads_that_wait_for_a_quorum_are_bounded() {
    let (rejected, late) = sim::run(7, async {
        let world = Arc::new(World::new(7, 3, |config| config.lease_reads = false));
        form_cluster(&world).await;
        let leader_client = leader(&world).unwrap();

        world
            .machines()
            .into_iter()
            .filter(|id| *id != leader_client.member())
            .for_each(|id| world.crash(id, Crash::Process));

        // Three waves: the reads of the first have long been dequeued when the last arrives.
        let mut reads = Vec::new();
        for _ in 0..3 {
            for _ in 0..8_000 {
                let client = leader_client.clone();
                reads.push(sim::spawn(async move { client.read().await.map(drop) }));
            }
            sim::sleep(Duration::from_millis(50)).await;
        }

        let mut rejected = 0;
        let mut late = 0;
        for read in reads {
            match read.join().await {
                Some(Err(StoreError::Overloaded(_))) => rejected += 1,
                Some(Err(_)) => late += 1,
                other => panic!("{other:?}"),
            }
        }
        (rejected, late)
    })
    .unwrap();

    // The queue holds 16,384 reads, a few of which are the member's own health checks.
    assert!((24_000 - 16_384..24_000 - 16_370).contains(&rejected), "{rejected} refused");
    assert_eq!(rejected + late, 24_000);
}

/// Sends three waves of proposals through a member. Returns how many were rejected and how many had an unknown outcome.
async fn propose_in_waves(client: &Client, per_wave: usize) -> (usize, usize) {
    let mut writes = Vec::new();
    for wave in 0..3 {
        for n in 0..per_wave {
            let client = client.clone();
            let name = format!("k{}", wave * per_wave + n);
            writes.push(sim::spawn(async move { client.propose(put(&name, "x")).await.map(drop) }));
        }
        sim::sleep(Duration::from_millis(50)).await;
    }

    let mut rejected = 0;
    let mut others = 0;
    for write in writes {
        match write.join().await {
            Some(Err(StoreError::Overloaded(_))) => rejected += 1,
            Some(Err(StoreError::Unknown { .. })) => others += 1,
            other => panic!("{other:?}"),
        }
    }

    (rejected, others)
}

#[test]
fn unanswered_proposals_are_bounded() {
    sim::run(9, async {
        let world = Arc::new(World::new(9, 3, |config| config.max_proposals = 512));
        form_cluster(&world).await;
        let leader_client = leader(&world).unwrap();
        let follower = (1..=3).find(|id| *id != leader_client.member()).and_then(|id| world.client(id)).unwrap();
        follower.propose(put("before", "x")).await.unwrap();

        // The follower's proposals arrive and commit, but it receives nothing from the leader.
        world.partition(leader_client.member(), follower.member());
        for series in 0..3 {
            // The last attempt of the previous series holds its slot for up to 4 s after its caller has given up.
            sim::sleep(Duration::from_secs(5)).await;
            let before = leader_client.view().revision();
            assert_eq!(propose_in_waves(&follower, 1_000).await, (3_000 - 512, 512), "series {series}");
            assert_eq!(
                leader_client.view().revision() - before,
                512,
                "series {series}: each proposal must apply exactly once"
            );
        }

        world.heal();
        sim::sleep(Duration::from_secs(3)).await;
        follower.propose(put("after", "x")).await.unwrap();
    })
    .unwrap();
}

#[test]
fn frozen_leader_delays_no_write_after_election() {
    let (elected, last) = sim::run(8, async {
        let world = Arc::new(World::new(8, 3, |_| {}));
        form_cluster(&world).await;
        let leader_client = leader(&world).unwrap();
        let others: Vec<Client> =
            (1..=3).filter(|id| *id != leader_client.member()).filter_map(|id| world.client(id)).collect();
        for other in &others {
            other.propose(put("before", "x")).await.unwrap();
        }

        world.freeze(leader_client.member());
        let start = sim::elapsed();

        let mut writes = Vec::new();
        // Write through both followers: one of them will still be forwarding after the election.
        for n in 0..50 {
            for client in others.clone() {
                writes.push(sim::spawn(async move {
                    client.propose(put(&format!("k{n}-{}", client.member()), "x")).await.unwrap();
                    sim::elapsed()
                }));
            }
            sim::sleep(Duration::from_millis(2)).await;
        }

        while !others.iter().any(|other| other.leadership().leading.is_some()) {
            sim::sleep(Duration::from_millis(1)).await;
        }
        let elected = sim::elapsed() - start;

        let mut last = start;
        for write in writes {
            last = last.max(write.join().await.unwrap());
        }
        (elected, last - start)
    })
    .unwrap();

    println!("new leader after {elected:?}, last write acknowledged after {last:?}");
    assert!(last < elected + Duration::from_millis(300), "{elected:?}, {last:?}");
}
