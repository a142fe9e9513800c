//! Power loss tests: cut the power at every disk operation, losing all, none or some of the unsynced data, while a
//! member writes its log, state and snapshots, installs a snapshot, or is recovered.

use super::{Acknowledged, assert_contains, changes, form_cluster, leader, wait_ready, write};
use raftsman_store::sim::{self, Crash, DiskFaults, Loss, World};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const LOSS_KINDS: [Loss; 3] = [Loss::All, Loss::Nothing, Loss::Torn];

/// Runs `scenario` for each disk operation from 1 to `operations`, with every kind of loss.
pub(super) fn for_each_operation(name: &str, operations: u64, scenario: impl Fn(u64, Loss, u64) -> u64 + Sync) {
    assert!(operations > 20, "{name}: {operations} operations");

    let next = AtomicU64::new(1);
    let failed = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    if at > operations || !failed.lock().unwrap().is_empty() {
                        return;
                    }

                    for (seed, loss) in (0..).zip(LOSS_KINDS) {
                        let result =
                            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| scenario(at, loss, seed)));
                        if result.is_err() {
                            failed.lock().unwrap().push((at, loss));
                        }
                    }
                }
            });
        }
    });

    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "{name}: failed at (operation, loss) {failed:?}; see the first panic for the cause");
    println!("{name}: {operations} operations, {} runs", operations * LOSS_KINDS.len() as u64);
}

pub(super) fn world(seed: u64, size: u64) -> World {
    World::new(seed, size, |config| {
        config.snapshot_every = 16;
        config.log_cache_bytes = 2_000;
    })
}

/// A single member writes, snapshots and purges its log. Returns the number of disk operations.
fn run_single_member(at: Option<(u64, Loss)>, seed: u64) -> u64 {
    let result = sim::run(seed, async move {
        let world = world(seed, 1);
        if let Some((at, loss)) = at {
            world.power_loss_at(1, at, loss);
        }

        let mut acknowledged: Vec<Acknowledged> = Vec::new();
        if world.start(1).await.is_ok() {
            for n in 0..60u64 {
                let Some(client) = world.client(1) else { break };
                write(&client, &format!("k{}", n % 7), &n.to_string(), &mut acknowledged).await;
                // Let the periodic log compaction run.
                if n % 20 == 19 {
                    sim::sleep(Duration::from_millis(600)).await;
                }
            }
        }

        let operations = world.disk_operations(1);
        world.crash(1, Crash::Process);
        world.set_disk_faults(1, DiskFaults::default());

        let context = format!("cut at {at:?}");
        if let Err(error) = world.start(1).await {
            panic!("{context}: restart failed: {error}");
        }

        let client = wait_ready(&world, 1, Duration::from_secs(20)).await;
        assert_contains(&client.read().await.unwrap(), &acknowledged, &context);
        assert!(write(&client, "after", "x", &mut acknowledged).await, "{context}");
        operations
    });
    result.unwrap()
}

#[test]
fn power_loss_at_any_operation_loses_no_acknowledged_write() {
    for_each_operation("writes and snapshots", run_single_member(None, 0), |at, loss, seed| {
        run_single_member(Some((at, loss)), seed)
    });
}

/// A member with an empty disk is sent a snapshot, installs it and follows.
fn run_install(at: Option<(u64, Loss)>, seed: u64) -> u64 {
    let result = sim::run(seed, async move {
        let world = world(seed, 3);
        form_cluster(&world).await;

        let mut acknowledged: Vec<Acknowledged> = Vec::new();
        let leader_client = leader(&world).unwrap();
        for n in 0..50u64 {
            assert!(write(&leader_client, &format!("k{}", n % 7), &n.to_string(), &mut acknowledged).await);
        }

        // Wait until the start of the log is purged, so that catching up needs a snapshot.
        while leader_client.log(0).await.unwrap().first().is_none_or(|first| first.index == 0) {
            sim::sleep(Duration::from_millis(100)).await;
        }

        let victim = (1..=3).find(|id| *id != leader_client.member()).unwrap();
        world.wipe(victim);
        let before = world.disk_operations(victim);
        if let Some((at, loss)) = at {
            world.power_loss_at(victim, before + at, loss);
        }

        let start = sim::elapsed();
        let mut operations = 0;
        if world.start(victim).await.is_ok() {
            let mut n = 0u64;
            while sim::elapsed() - start < Duration::from_secs(20) {
                let Some(client) = world.client(victim) else { break };
                n += 1;
                write(&leader_client, "meanwhile", &n.to_string(), &mut acknowledged).await;
                if client.health().ready {
                    break;
                }
                sim::sleep(Duration::from_millis(20)).await;
            }
            operations = world.disk_operations(victim) - before;
        }

        world.crash(victim, Crash::Process);
        world.set_disk_faults(victim, DiskFaults::default());

        let context = format!("cut at {at:?}");
        if let Err(error) = world.start(victim).await {
            panic!("{context}: restart failed: {error}");
        }
        let client = wait_ready(&world, victim, Duration::from_secs(20)).await;
        assert_contains(&client.read().await.unwrap(), &acknowledged, &context);

        // With the victim's vote, the cluster survives the loss of the leader.
        world.crash(leader_client.member(), Crash::Power);
        let mut after = false;
        for _ in 0..3 {
            after = after || write(&client, "after", "x", &mut acknowledged).await;
        }
        assert!(after, "{context}: the two remaining members do not commit");
        assert_contains(&client.read().await.unwrap(), &acknowledged, &context);

        operations
    });
    result.unwrap()
}

#[test]
fn member_recovers_from_power_loss_during_snapshot_install() {
    for_each_operation("installs", run_install(None, 0), |at, loss, seed| run_install(Some((at, loss)), seed));
}

/// One of three members is recovered as a single-member cluster.
fn run_recovery(at: Option<(u64, Loss)>, seed: u64) -> u64 {
    let result = sim::run(seed, async move {
        let world = world(seed, 3);
        form_cluster(&world).await;

        let mut acknowledged: Vec<Acknowledged> = Vec::new();
        let leader_client = leader(&world).unwrap();
        for n in 0..40u64 {
            assert!(write(&leader_client, &format!("k{}", n % 7), &n.to_string(), &mut acknowledged).await);
        }

        let survivor = leader_client.member();
        world.machines().into_iter().for_each(|id| world.crash(id, Crash::Process));
        let before = world.disk_operations(survivor);
        let context = format!("cut at {at:?}");
        if let Some((at, loss)) = at {
            world.power_loss_at(survivor, before + at, loss);
            // The recovery may have completed, with the power cut only while closing.
            let _ = world.recover(survivor).await;
            world.set_disk_faults(survivor, DiskFaults::default());
        }

        let plan = match world.recover(survivor).await {
            Ok(plan) => plan,
            Err(error) => panic!("{context}: repeated recovery failed: {error}"),
        };
        let operations = world.disk_operations(survivor) - before;

        if let Err(error) = world.start(survivor).await {
            panic!("{context}: start failed: {error}");
        }
        let client = wait_ready(&world, survivor, Duration::from_secs(20)).await;
        let view = client.read().await.unwrap();
        assert!(view.epoch() >= 1 && view.revision() >= plan.next_revision, "{context}: {plan:?}");

        // Recovery resets the history but keeps each key's last value.
        for (name, text, revision) in &acknowledged {
            let last = acknowledged.iter().rev().find(|(other, ..)| other == name).unwrap();
            if last.2 == *revision {
                let object =
                    view.get(&crate::harness::key(name)).unwrap_or_else(|| panic!("{context}: {name} is gone"));
                assert_eq!((&object.json()[..], object.revision), (text.as_bytes(), *revision), "{context}");
            }
        }

        assert!(write(&client, "after", "x", &mut acknowledged).await, "{context}");
        let since = changes(&client.view(), plan.next_revision);
        assert!(since.iter().any(|change| change.key().name() == "after"), "{context}: {since:?}");
        operations
    });
    result.unwrap()
}

#[test]
fn interrupted_recovery_completes_when_repeated() {
    for_each_operation("recoveries", run_recovery(None, 0), |at, loss, seed| run_recovery(Some((at, loss)), seed));
}
