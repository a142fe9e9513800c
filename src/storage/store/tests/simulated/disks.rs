//! Tests with slow and hung disks.

use super::{form_cluster, leader, put, wait_ready};
use raftsman_state::store::StoreError;
use raftsman_store::sim::{self, Crash, DiskFaults, World};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Starts four clients that write through all members in turn. Returns a stop flag and the count of acknowledged
/// writes. Panics if a write is rejected as overloaded.
fn start_load(world: &Arc<World>, interval: Duration) -> (Arc<AtomicBool>, Arc<AtomicU64>) {
    let stop = Arc::new(AtomicBool::new(false));
    let written = Arc::new(AtomicU64::new(0));

    for client in 0..4 {
        let world = world.clone();
        let stop = stop.clone();
        let written = written.clone();
        sim::spawn(async move {
            for n in 0u64.. {
                if stop.load(Ordering::Relaxed) {
                    return;
                }
                let running = world.running();
                let target = running.get((client + n) as usize % running.len().max(1));
                if let Some(target) = target.and_then(|id| world.client(*id)) {
                    match target.propose(put(&format!("k{}", n % 50), &"x".repeat(1_000))).await {
                        Ok(_) => {
                            written.fetch_add(1, Ordering::Relaxed);
                        }
                        Err(StoreError::Overloaded(reason)) => {
                            panic!("refused through member {}: {reason}", target.member())
                        }
                        Err(_) => {}
                    }
                }

                sim::sleep(interval).await;
            }
        });
    }

    (stop, written)
}

#[test]
fn slow_disk_delays_no_heartbeat_and_keeps_leader() {
    sim::run(21, async {
        let world = Arc::new(World::new(21, 3, |config| config.snapshot_every = 500));
        form_cluster(&world).await;
        let leader_client = leader(&world).unwrap();
        let term = leader_client.leadership().term;
        let follower = (1..=3).find(|id| *id != leader_client.member()).unwrap();

        // The writes queued during one sync must fit into the current segment, because preparing another takes several
        // syncs.
        let (stop, written) = start_load(&world, Duration::from_secs(1));
        for slow in [leader_client.member(), follower] {
            world.set_disk_faults(slow, DiskFaults { sync: Duration::from_secs(2), ..DiskFaults::default() });

            let start = sim::elapsed();
            let before = written.load(Ordering::Relaxed);
            let mut longest = 0;
            while sim::elapsed() - start < Duration::from_secs(60) {
                sim::sleep(Duration::from_millis(10)).await;
                let others =
                    leader_client.status().members.into_iter().filter(|member| member.id != leader_client.member());
                longest = others.filter_map(|member| member.silent_ms).max().unwrap_or(u64::MAX).max(longest);

                let now = (leader_client.leadership(), leader_client.health());
                assert_eq!(now.0.leading, Some(term), "with the disk of {slow} slow: {now:?}");
                for other in world.running().into_iter().filter_map(|id| world.client(id)) {
                    let leadership = other.leadership();
                    assert_eq!(
                        (leadership.term, leadership.leader),
                        (term, Some(leader_client.member())),
                        "with the disk of {slow} slow"
                    );
                }
            }

            let written = written.load(Ordering::Relaxed) - before;
            println!("disk of {slow} slow: a follower was silent for {longest} ms, {written} writes");
            assert!(longest < 110, "a follower was silent for {longest} ms with the disk of {slow} slow");
            assert!(written > 100, "{written} writes with the disk of {slow} slow");

            world.set_disk_faults(slow, DiskFaults::default());
            sim::sleep(Duration::from_secs(5)).await;
        }

        stop.store(true, Ordering::Relaxed);
    })
    .unwrap();
}

/// All members share one disk, as on a single machine. Heartbeats continue and report the stall.
#[test]
fn shared_disk_stall_keeps_leader() {
    sim::run(27, async {
        let world = Arc::new(World::new(27, 3, |_| {}));
        form_cluster(&world).await;
        let leader_client = leader(&world).unwrap();
        let term = leader_client.leadership().term;

        let (stop, written) = start_load(&world, Duration::from_millis(20));
        for stall in [100, 200, 300, 500, 1_000, 3_000] {
            sim::sleep(Duration::from_secs(2)).await;
            let before = written.load(Ordering::Relaxed);

            let stall = Duration::from_millis(stall);
            (1..=3).for_each(|id| world.set_disk_faults(id, DiskFaults { sync: stall, ..DiskFaults::default() }));
            sim::sleep(stall).await;
            (1..=3).for_each(|id| world.set_disk_faults(id, DiskFaults::default()));
            sim::sleep(Duration::from_secs(2)).await;

            assert_eq!(
                (leader_client.leadership().leading, leader_client.leadership().term),
                (Some(term), term),
                "after {stall:?}"
            );
            assert!(written.load(Ordering::Relaxed) > before);
        }

        stop.store(true, Ordering::Relaxed);
    })
    .unwrap();
}

/// Stalls one member's disk under load. Returns the number of terms that began until the cluster had settled.
fn elections_after_stall(seed: u64, stall: Duration, on_leader: bool) -> u64 {
    sim::run(seed, async move {
        let world = Arc::new(World::new(seed, 3, |config| config.snapshot_every = 100));
        form_cluster(&world).await;
        let first = leader(&world).unwrap();
        let term = first.leadership().term;
        let victim = (1..=3).find(|id| (*id == first.member()) == on_leader).unwrap();

        let (stop, written) = start_load(&world, Duration::from_millis(100));
        sim::sleep(Duration::from_millis(1_000 + 37 * seed)).await;

        world.set_disk_faults(victim, DiskFaults { sync: stall, ..DiskFaults::default() });
        sim::sleep(stall).await;
        world.set_disk_faults(victim, DiskFaults::default());
        // A sync that began at the end of the stall takes its full time.
        sim::sleep(stall + Duration::from_secs(1)).await;

        let before = written.load(Ordering::Relaxed);
        sim::sleep(Duration::from_secs(1)).await;
        assert!(written.load(Ordering::Relaxed) > before, "seed {seed}: no writes after a stall of {stall:?}");
        stop.store(true, Ordering::Relaxed);

        let mut newest = term;
        for id in 1..=3 {
            newest = newest.max(wait_ready(&world, id, Duration::from_secs(5)).await.leadership().term);
        }
        newest - term
    })
    .unwrap()
}

/// Six seconds are long enough for a leader to transfer leadership.
#[test]
fn stall_of_one_disk_costs_at_most_one_election() {
    for seconds in 1..=6 {
        let stall = Duration::from_secs(seconds);
        assert_eq!(elections_after_stall(seconds, stall, false), 0, "a follower's disk stalled for {stall:?}");
        let elections = elections_after_stall(10 + seconds, stall, true);
        assert!(elections <= 1, "{elections} elections after the leader's disk stalled for {stall:?}");
    }
}

#[test]
fn snapshot_on_slow_disk_does_not_delay_writes() {
    let (longest, snapshots) = sim::run(25, async {
        let world = Arc::new(World::new(25, 3, |config| config.snapshot_every = 1_000));
        form_cluster(&world).await;
        let leader_client = leader(&world).unwrap();
        leader_client.propose(put("before", "x")).await.unwrap();

        // The followers form a quorum without the leader's disk, so only its snapshots could delay writes.
        world.set_disk_faults(
            leader_client.member(),
            DiskFaults { sync: Duration::from_millis(500), ..DiskFaults::default() },
        );

        let start = sim::elapsed();
        let mut longest = Duration::ZERO;
        for n in 0u64.. {
            let before = sim::elapsed();
            if before - start > Duration::from_secs(12) {
                break;
            }
            leader_client.propose(put(&format!("k{}", n % 50), &"x".repeat(200))).await.unwrap();
            longest = longest.max(sim::elapsed() - before);
        }

        let metrics = leader_client.metrics();
        let snapshots =
            metrics.lines().find_map(|line| line.strip_prefix("raftsman_store_snapshot_duration_seconds_count "));
        (longest, snapshots.unwrap().parse::<u64>().unwrap())
    })
    .unwrap();

    println!("{snapshots} snapshots, no write took more than {longest:?}");
    assert!(snapshots >= 2 && longest < Duration::from_millis(50), "{snapshots} snapshots, {longest:?}");
}

/// Hangs the disk of one of three members. Returns the time until another member leads, and until the victim stops.
fn run_hung_disk(seed: u64, on_leader: bool) -> (Duration, Duration) {
    sim::run(seed, async move {
        let world = Arc::new(World::new(seed, 3, |_| {}));
        form_cluster(&world).await;
        let leader_client = leader(&world).unwrap();
        let victim_id =
            if on_leader { leader_client.member() } else { (1..=3).find(|id| *id != leader_client.member()).unwrap() };
        let victim = world.client(victim_id).unwrap();

        let (stop, written) = start_load(&world, Duration::from_millis(100));
        sim::sleep(Duration::from_secs(1)).await;

        world.set_disk_faults(victim_id, DiskFaults { sync: Duration::from_secs(3600), ..DiskFaults::default() });
        let start = sim::elapsed();

        let mut elected = None;
        let mut probed = false;
        let mut last_progress = (sim::elapsed(), written.load(Ordering::Relaxed));
        let stopped_after = loop {
            sim::sleep(Duration::from_millis(10)).await;
            let since = sim::elapsed() - start;
            assert!(since < Duration::from_secs(120), "the member with the hung disk did not stop");

            let others = world.running().into_iter().filter(|id| *id != victim_id).filter_map(|id| world.client(id));
            if others.into_iter().any(|other| other.leadership().leading.is_some()) {
                elected = elected.or(Some(since));
            }

            let now = written.load(Ordering::Relaxed);
            if now > last_progress.1 {
                last_progress = (sim::elapsed(), now);
            }
            assert!(sim::elapsed() - last_progress.0 < Duration::from_secs(15), "writes stopped after {since:?}");

            if let Some(error) = victim.ended() {
                assert!(
                    matches!(&error, StoreError::Storage(cause) if cause.to_string().contains("no write has completed")),
                    "{error}"
                );
                break since;
            }

            if since > Duration::from_secs(10) && !probed {
                // Requests fail immediately instead of waiting.
                probed = true;
                let now = sim::elapsed();
                assert!(matches!(victim.propose(put("through it", "x")).await, Err(StoreError::Stalled)));
                assert!(matches!(victim.read().await.map(drop), Err(StoreError::Stalled)));
                assert_eq!(sim::elapsed(), now);
            }

            assert!(since < Duration::from_secs(10) || !victim.health().ready, "the stalled member is still ready");
            assert!(
                since < Duration::from_secs(10) || victim.leadership().leading.is_none(),
                "the stalled member still leads"
            );
        };

        // Replace the disk.
        world.wipe(victim_id);
        world.set_disk_faults(victim_id, DiskFaults::default());
        world.start(victim_id).await.unwrap();
        wait_ready(&world, victim_id, Duration::from_secs(20)).await;

        stop.store(true, Ordering::Relaxed);
        (elected.unwrap(), stopped_after)
    })
    .unwrap()
}

#[test]
fn leader_with_hung_disk_transfers_leadership_then_stops() {
    let (elected, stopped_after) = run_hung_disk(22, true);
    println!("new leader after {elected:?}, old leader stopped after {stopped_after:?}");
    assert!(
        elected < Duration::from_secs(10) && stopped_after < Duration::from_secs(75),
        "{elected:?}, {stopped_after:?}"
    );
}

#[test]
fn follower_with_hung_disk_stops_without_affecting_others() {
    let (elected, stopped_after) = run_hung_disk(23, false);
    assert!(
        elected < Duration::from_secs(1) && stopped_after < Duration::from_secs(75),
        "{elected:?}, {stopped_after:?}"
    );
}

#[test]
fn member_resumes_if_disk_recovers_before_timeout() {
    sim::run(24, async {
        let world = Arc::new(World::new(24, 1, |_| {}));
        form_cluster(&world).await;
        let member = leader(&world).unwrap();
        member.propose(put("before", "x")).await.unwrap();

        world.set_disk_faults(1, DiskFaults { sync: Duration::from_secs(20), ..DiskFaults::default() });
        let client = member.clone();
        let write = sim::spawn(async move { client.propose(put("slow", "x")).await.map(drop) });
        sim::sleep(Duration::from_secs(11)).await;

        assert!(!member.health().ready && member.leadership().leading.is_none(), "{:?}", member.health());
        assert!(matches!(member.propose(put("refused", "x")).await, Err(StoreError::Overloaded(_))));

        world.set_disk_faults(1, DiskFaults::default());
        drop(write.join().await);
        sim::sleep(Duration::from_secs(15)).await;
        assert!(member.health().ready && member.leadership().leading.is_some(), "{:?}", member.health());
        member.propose(put("after", "x")).await.unwrap();
        assert!(member.view().get(&crate::harness::key("slow")).is_some());

        world.crash(1, Crash::Process);
    })
    .unwrap();
}
