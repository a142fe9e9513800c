//! Disk error tests: each disk operation in turn fails; the member stops, restarts and serves. Then the power is cut
//! and unsynced data is lost. Everything that the restarted member relied on must be durable by then.

use super::power_loss::{for_each_operation, world};
use super::{Acknowledged, assert_contains, form_cluster, leader, wait_ready, write};
use raftsman_store::sim::{self, Client, Crash, DiskFaults, Loss, World};
use std::time::Duration;

/// Starts a member, restarting it whenever it stops, until it is ready.
async fn start_until_ready(world: &World, id: u64, context: &str) -> Client {
    for _ in 0..3 {
        if world.start(id).await.is_err() {
            continue;
        }

        let start = sim::elapsed();
        while sim::elapsed() - start < Duration::from_secs(20) {
            match world.client(id) {
                Some(client) if client.health().ready => return client,
                Some(client) if client.ended().is_none() => sim::sleep(Duration::from_millis(5)).await,
                _ => break,
            }
        }

        world.crash(id, Crash::Process);
    }

    panic!("{context}: member {id} does not serve");
}

/// Cuts the power, with the kind of loss given in `at`.
fn power_cut(world: &World, id: u64, at: Option<(u64, Loss)>) {
    let loss = at.map_or_else(Loss::default, |(_, loss)| loss);
    world.set_disk_faults(id, DiskFaults { loss, ..DiskFaults::default() });
    world.crash(id, Crash::Power);
}

/// A member with an empty disk catches up from the log or a snapshot. Returns the number of disk operations until it is
/// ready.
fn run_rejoin(by_snapshot: bool, at: Option<(u64, Loss)>, seed: u64) -> u64 {
    let result = sim::run(seed, async move {
        let world = world(seed, 3);
        let context = format!("failed at {at:?}");
        form_cluster(&world).await;

        let mut acknowledged: Vec<Acknowledged> = Vec::new();
        let leader_client = leader(&world).unwrap();
        for n in 0..if by_snapshot { 50u64 } else { 10 } {
            assert!(write(&leader_client, &format!("k{n}"), "x", &mut acknowledged).await);
        }
        while by_snapshot && leader_client.log(0).await.unwrap().first().is_none_or(|first| first.index == 0) {
            sim::sleep(Duration::from_millis(100)).await;
        }

        let victim = (1..=3).find(|id| *id != leader_client.member()).unwrap();
        world.wipe(victim);
        let before = world.disk_operations(victim);
        if let Some((at, loss)) = at {
            world.set_disk_faults(victim, DiskFaults { error_at: Some(before + at), loss, ..DiskFaults::default() });
        }

        start_until_ready(&world, victim, &context).await;
        let operations = world.disk_operations(victim) - before;

        power_cut(&world, victim, at);
        world.start(victim).await.unwrap_or_else(|error| panic!("{context}: restart failed: {error}"));
        let client = wait_ready(&world, victim, Duration::from_secs(20)).await;
        assert!(write(&client, "after", "x", &mut acknowledged).await, "{context}");
        assert_contains(&client.read().await.unwrap(), &acknowledged, &context);

        operations
    });
    result.unwrap()
}

#[test]
fn rejoining_member_relies_on_no_unsynced_data_after_disk_error() {
    for (name, by_snapshot) in [("rejoins", false), ("rejoins by a snapshot", true)] {
        let operations = run_rejoin(by_snapshot, None, 0);
        for_each_operation(name, operations, |at, loss, seed| run_rejoin(by_snapshot, Some((at, loss)), seed));
    }
}

/// A single member writes, snapshots and purges its log. Returns the number of disk operations.
fn run_single_member(at: Option<(u64, Loss)>, seed: u64) -> u64 {
    let result = sim::run(seed, async move {
        let world = world(seed, 1);
        let context = format!("failed at {at:?}");
        if let Some((at, loss)) = at {
            world.set_disk_faults(1, DiskFaults { error_at: Some(at), loss, ..DiskFaults::default() });
        }

        let mut acknowledged: Vec<Acknowledged> = Vec::new();
        let mut client = start_until_ready(&world, 1, &context).await;
        for n in 0..60u64 {
            if !write(&client, &format!("k{}", n % 7), &n.to_string(), &mut acknowledged).await {
                world.crash(1, Crash::Process);
                client = start_until_ready(&world, 1, &context).await;
            }
            if n % 20 == 19 {
                sim::sleep(Duration::from_millis(600)).await;
            }
        }

        let operations = world.disk_operations(1);
        power_cut(&world, 1, at);

        let client = start_until_ready(&world, 1, &context).await;
        assert_contains(&client.read().await.unwrap(), &acknowledged, &context);
        operations
    });
    result.unwrap()
}

#[test]
fn restart_after_disk_error_loses_no_acknowledged_write() {
    for_each_operation("writes and snapshots", run_single_member(None, 0), |at, loss, seed| {
        run_single_member(Some((at, loss)), seed)
    });
}
