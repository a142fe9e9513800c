//! Tests of slow snapshot transfers, under write load and across restarts of the receiver.

use super::{form_cluster, leader, wait_ready};
use raftsman_state::store::StoreError;
use raftsman_store::sim::{self, Crash, World};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Starts a writer of objects of `size` bytes. Returns a stop flag and the count of writes.
fn start_writer(world: &Arc<World>, size: usize, interval: Duration) -> (Arc<AtomicBool>, Arc<AtomicU64>) {
    let stop = Arc::new(AtomicBool::new(false));
    let written = Arc::new(AtomicU64::new(0));

    let world = world.clone();
    let stopped = stop.clone();
    let count = written.clone();
    sim::spawn(async move {
        while !stopped.load(Ordering::Relaxed) {
            sim::sleep(interval).await;
            let Some(client) = leader(&world) else { continue };
            let n = count.load(Ordering::Relaxed);
            if client.propose(super::put(&format!("k{}", n % 100), &"x".repeat(size))).await.is_ok() {
                count.fetch_add(1, Ordering::Relaxed);
            }
        }
    });

    (stop, written)
}

/// Returns the index of the oldest entry in a member's log.
async fn first_index(client: &sim::Client) -> u64 {
    client.log(0).await.unwrap().first().map_or(0, |first| first.index)
}

/// Writes until the start of the log is purged, then restarts a follower with an empty disk and returns its ID.
async fn wipe_follower_after_purge(
    world: &World,
    leader_client: &sim::Client,
    (writes, keys, bytes): (usize, usize, usize),
) -> u64 {
    for n in 0..writes {
        leader_client.propose(super::put(&format!("k{}", n % keys), &"x".repeat(bytes))).await.unwrap();
    }
    while first_index(leader_client).await == 0 {
        sim::sleep(Duration::from_millis(100)).await;
    }

    let victim = (1..=3).find(|id| *id != leader_client.member()).unwrap();
    world.wipe(victim);
    world.start(victim).await.unwrap();
    victim
}

#[test]
fn slow_transfer_completes_under_writes() {
    let (took, written) = sim::run(11, async {
        let world = Arc::new(World::new(11, 3, |config| {
            config.snapshot_every = 16;
            config.snapshot_rate = 40_000;
        }));
        form_cluster(&world).await;

        let (stop, written) = start_writer(&world, 2_000, Duration::from_millis(10));
        while written.load(Ordering::Relaxed) < 200 {
            sim::sleep(Duration::from_millis(100)).await;
        }

        let leader_client = leader(&world).unwrap();
        assert!(first_index(&leader_client).await > 0, "nothing was purged while all members followed");
        let victim = (1..=3).find(|id| *id != leader_client.member()).unwrap();
        world.wipe(victim);
        world.start(victim).await.unwrap();

        let start = sim::elapsed();
        let before = written.load(Ordering::Relaxed);
        wait_ready(&world, victim, Duration::from_secs(60)).await;
        let took = sim::elapsed() - start;
        let meanwhile = written.load(Ordering::Relaxed) - before;

        // The entries retained for the follower are purged once it has caught up.
        let retained = first_index(&leader_client).await;
        for _ in 0..100 {
            sim::sleep(Duration::from_millis(100)).await;
        }
        assert!(first_index(&leader_client).await > retained, "the log is retained although no follower needs it");

        stop.store(true, Ordering::Relaxed);
        (took, meanwhile)
    })
    .unwrap();

    println!("{took:?} with {written} writes meanwhile");
    // Long enough for many snapshots and, going by entry counts alone, as many purges.
    assert!(
        took > Duration::from_secs(4) && written > 16 * 10,
        "{took:?}, {written} writes: the transfer was too fast for this test"
    );
}

#[test]
fn oversized_log_is_purged_even_if_member_needs_it() {
    let lengths = sim::run(12, async {
        let world = Arc::new(World::new(12, 3, |config| {
            config.snapshot_bytes = 300_000;
            config.log_bytes = 600_000;
        }));
        form_cluster(&world).await;

        let leader_client = leader(&world).unwrap();
        let victim = (1..=3).find(|id| *id != leader_client.member()).unwrap();
        world.crash(victim, Crash::Process);

        let (stop, written) = start_writer(&world, 2_000, Duration::from_millis(2));
        let mut lengths = Vec::new();
        while written.load(Ordering::Relaxed) < 2_000 {
            sim::sleep(Duration::from_millis(500)).await;
            lengths.push(leader_client.log(0).await.unwrap().len());
        }
        stop.store(true, Ordering::Relaxed);

        // The victim catches up from a snapshot.
        world.start(victim).await.unwrap();
        wait_ready(&world, victim, Duration::from_secs(30)).await;
        lengths
    })
    .unwrap();

    // An entry takes one or two blocks; segments are purged whole, and the log size is checked twice a second.
    let longest = *lengths.iter().max().unwrap();
    assert!((100..1_000).contains(&longest), "{lengths:?}");
}

#[test]
fn transfer_resumes_after_receiver_restart() {
    // About 10 MB at 1 MB a second.
    let rate = 1_000_000;
    let (full_transfer, rest) = sim::run(13, async move {
        let world = Arc::new(World::new(13, 3, move |config| {
            config.snapshot_every = 1_000;
            config.snapshot_rate = rate;
        }));
        form_cluster(&world).await;
        let leader_client = leader(&world).unwrap();
        let victim = wipe_follower_after_purge(&world, &leader_client, (1_600, 600, 10_000)).await;
        let start = sim::elapsed();
        wait_ready(&world, victim, Duration::from_secs(90)).await;
        let full_transfer = sim::elapsed() - start;

        world.wipe(victim);
        world.start(victim).await.unwrap();
        sim::sleep(full_transfer * 3 / 4).await;
        assert!(world.client(victim).is_some_and(|client| !client.health().ready), "the transfer has already finished");
        world.crash(victim, Crash::Process);
        world.start(victim).await.unwrap();
        let start = sim::elapsed();
        wait_ready(&world, victim, Duration::from_secs(90)).await;
        (full_transfer, sim::elapsed() - start)
    })
    .unwrap();
    println!("full transfer {full_transfer:?}; remainder after a restart at three quarters {rest:?}");
    assert!(full_transfer > Duration::from_secs(8), "{full_transfer:?}: the transfer was too fast for this test");
    assert!(rest < full_transfer / 2, "{rest:?} of {full_transfer:?}: the transfer restarted from the beginning");
}

#[test]
fn leader_with_corrupt_snapshot_stops() {
    sim::run(14, async {
        let world = Arc::new(World::new(14, 3, |config| {
            config.snapshot_every = 100;
            config.snapshot_rate = 50_000;
        }));
        form_cluster(&world).await;
        let leader_client = leader(&world).unwrap();
        let victim = wipe_follower_after_purge(&world, &leader_client, (300, 50, 1_000)).await;

        let start = sim::elapsed();
        let error = loop {
            sim::sleep(Duration::from_millis(20)).await;
            if sim::elapsed() - start < Duration::from_secs(10) {
                // Corrupt all snapshots, since it is unknown which one is sent.
                for number in 0..40 {
                    world.flip_bit(leader_client.member(), &format!("snapshots/{number}"));
                }
            }

            if let Some(error) = leader_client.ended() {
                break error;
            }
            assert!(
                sim::elapsed() - start < Duration::from_secs(30),
                "the leader keeps sending its corrupt snapshot: {:?}",
                world.client(victim).map(|v| v.health())
            );
        };
        assert!(
            matches!(&error, StoreError::Storage(cause) if cause.to_string().contains("own snapshot is damaged")),
            "{error}"
        );

        // A new leader has an intact snapshot; the old leader then recovers from it.
        world.crash(leader_client.member(), Crash::Process);
        wait_ready(&world, victim, Duration::from_secs(30)).await;
        world.wipe(leader_client.member());
        world.start(leader_client.member()).await.unwrap();
        for id in 1..=3 {
            wait_ready(&world, id, Duration::from_secs(30)).await;
        }
    })
    .unwrap();
}
