//! Tests of the work that a restart does.

use super::{assert_contains, form_cluster, leader, wait_ready, write};
use raftsman_store::sim::{self, Client, Crash, World};
use std::time::Duration;

fn log_index(client: &Client, stage: &str) -> u64 {
    let metrics = client.metrics();
    let name = format!("raftsman_raft_log_index{{stage=\"{stage}\"}} ");
    metrics.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
}

#[test]
fn restart_does_not_write_the_replayed_entries_into_a_snapshot() {
    sim::run(1, async {
        let world = World::new(1, 1, |config| config.snapshot_every = 200);
        form_cluster(&world).await;
        let client = leader(&world).unwrap();

        let mut acknowledged = Vec::new();
        for n in 0..300 {
            assert!(write(&client, &format!("k{n}"), "x", &mut acknowledged).await);
            // Let the snapshot and the purge finish before the entries that will be replayed.
            if n == 249 {
                sim::sleep(Duration::from_secs(2)).await;
            }
        }

        let snapshot = log_index(&client, "snapshot");
        let purged = log_index(&client, "purged");
        assert!(purged > 0 && snapshot + 50 <= log_index(&client, "applied"), "{snapshot}, {purged}");

        world.crash(1, Crash::Process);
        world.start(1).await.unwrap();
        let client = wait_ready(&world, 1, Duration::from_secs(20)).await;
        assert_eq!(log_index(&client, "snapshot"), snapshot);
        assert_contains(&client.read().await.unwrap(), &acknowledged, "after the restart");
    })
    .unwrap();
}

#[test]
fn writes_below_the_snapshot_limit_are_not_replayed_after_a_pause() {
    sim::run(2, async {
        let world = World::new(2, 1, |config| config.snapshot_bytes = 4 << 20);
        form_cluster(&world).await;
        let client = leader(&world).unwrap();

        let mut acknowledged = Vec::new();
        // Each entry takes a block of 4 KiB.
        for n in 0..500 {
            assert!(write(&client, &format!("k{n}"), "x", &mut acknowledged).await);
        }
        assert_eq!(log_index(&client, "snapshot"), 0);

        sim::sleep(Duration::from_secs(12)).await;
        assert_eq!(log_index(&client, "snapshot"), log_index(&client, "applied"));

        world.crash(1, Crash::Process);
        world.start(1).await.unwrap();
        let client = wait_ready(&world, 1, Duration::from_secs(20)).await;
        assert_contains(&client.read().await.unwrap(), &acknowledged, "after the restart");
    })
    .unwrap();
}
