//! What a volume takes of its nodes' disks and bandwidth, in the scenes of [`crate::scenarios`].

use crate::scenarios::{BLOCKS, Scene, scenario};
use crate::world::{World, blocks_of, claim, millis, node, options};
use raftsman_blocks::{Attachment, BLOCK_SIZE, BlockDevice, CopyId, Counters, Host, Replica, ScrubReport};
use raftsman_raft::sim::{self, Crash};
use std::sync::Arc;

const SIZE: u64 = BLOCKS * BLOCK_SIZE;

fn counters(scene: &Scene, at: usize) -> Counters {
    scene.world.replica(at).unwrap().counters()
}

#[test]
fn copies_write_restart_and_catch_up_on_full_disks() {
    scenario(|scene| async move {
        (0..3).for_each(|at| scene.world.disk(at).lock().faults.full = true);
        scene.fill().await;

        scene.world.crash(2, Crash::Power);
        scene.write(5, 100).await.unwrap();
        scene.churn().await;
        scene.restart(2).await;

        assert!(counters(&scene, 2).rebuild_received_bytes > 0);
        assert_eq!(scene.scrub().await, ScrubReport::default());
        assert_eq!(scene.read(5).await, Ok(100));
    });
}

#[test]
fn an_interrupted_rebuild_resumes() {
    scenario(|scene| async move {
        scene.fill().await;
        let copy = scene.world.join(3, scene.copies[0], SIZE).await.unwrap();
        let most_is_sent = async {
            while counters(&scene, 3).rebuild_received_bytes < SIZE * 7 / 8 {
                sim::sleep(millis(1)).await;
            }
        };
        tokio::select! {
            biased;
            () = most_is_sent => scene.world.crash(3, Crash::Power),
            added = scene.add(0, copy, 3, Some(2)) => panic!("the rebuild ended early: {added:?}"),
        }

        scene.write(0, 100).await.unwrap();
        scene.world.boot(3);
        scene.world.open(3).await.unwrap();
        scene.add(0, copy, 3, Some(2)).await.unwrap();

        let received = counters(&scene, 3).rebuild_received_bytes;
        assert!(received < SIZE * 2 / 3, "{received} bytes");
        assert_eq!(scene.scrub().await, ScrubReport::default());
    });
}

/// A full volume with one copy, and an empty copy on node 3.
struct Rebuild {
    at: usize,
    founder: Replica,
    device: Arc<Attachment>,
    joiner: CopyId,
}

impl Rebuild {
    async fn prepare(world: &World, at: usize, volume: &'static str, blocks: u64) -> Self {
        let size = blocks * BLOCK_SIZE;
        let fill = |host: Host| async move {
            let founder = host.create(volume, size).await?;
            let device = founder.attach(&claim(founder.id(), 1)).await?;
            for block in 0..blocks {
                device.write(block * BLOCK_SIZE, blocks_of(1, 1)).await?;
            }
            Ok((founder, Arc::new(device)))
        };
        let (founder, device) = world.on_host(at, fill).await.unwrap();

        let lineage = founder.id().lineage;
        let joiner = world.on_host(3, |host| async move { host.join(volume, lineage, size).await }).await.unwrap();
        Self { at, founder, device, joiner: joiner.id() }
    }

    async fn run(&self, world: &World) {
        let founder = self.founder.clone();
        let joiner = self.joiner;
        world.on_host(self.at, |_| async move { founder.add_copy(joiner, &node(3), None).await }).await.unwrap();
    }

    async fn write_forever(&self, world: &World) {
        loop {
            let device = self.device.clone();
            let offset = world.range(0..device.size() / BLOCK_SIZE) * BLOCK_SIZE;
            world.on_host(self.at, |_| async move { Ok(device.write(offset, blocks_of(2, 1)).await?) }).await.unwrap();
        }
    }
}

#[test]
fn a_receiver_keeps_to_its_rate_with_several_senders() {
    let test = async {
        let world = World::new(0);
        let mut rebuilds = Vec::new();
        for (at, volume) in ["a", "b", "c"].into_iter().enumerate() {
            rebuilds.push(Rebuild::prepare(&world, at, volume, BLOCKS).await);
        }

        let start = sim::elapsed();
        futures::future::join_all(rebuilds.iter().map(|rebuild| rebuild.run(&world))).await;
        sim::elapsed() - start
    };

    let elapsed = sim::run(0, test).unwrap();
    assert!(elapsed > millis(900 * 3 * SIZE / options().background_rate), "{elapsed:?}");
}

#[test]
fn a_large_and_busy_volume_leaves_another_half_of_the_rate() {
    let test = async {
        let world = World::new(0);
        let large = Rebuild::prepare(&world, 0, "large", 16 * BLOCKS).await;
        let small = Rebuild::prepare(&world, 0, "small", BLOCKS).await;

        let time_small = async {
            sim::sleep(millis(100)).await;
            let start = sim::elapsed();
            small.run(&world).await;
            sim::elapsed() - start
        };
        tokio::select! {
            biased;
            elapsed = time_small => elapsed,
            () = large.run(&world) => panic!("the small volume waited for the large one"),
            () = large.write_forever(&world) => unreachable!(),
        }
    };

    let elapsed = sim::run(0, test).unwrap();
    let alone = millis(1000 * SIZE / options().background_rate);
    assert!((alone * 3 / 2..alone * 5 / 2).contains(&elapsed), "{elapsed:?}, and {alone:?} alone");
}

#[test]
fn a_synced_write_takes_one_message_to_each_follower() {
    scenario(|scene| async move {
        scene.settle().await;
        sim::sleep(millis(100)).await;

        let before = scene.world.network.lock().messages;
        for block in 0..6 {
            scene.write(block, 1).await.unwrap();
        }
        sim::sleep(millis(100)).await;

        // Each has a response, and one more tells each follower of the last commit.
        assert_eq!(scene.world.network.lock().messages - before, 2 * 2 * (6 + 1));
    });
}

#[test]
fn reads_and_writes_are_counted() {
    scenario(|scene| async move {
        let start = sim::elapsed();
        scene.write(0, 1).await.unwrap();
        scene.write(1, 2).await.unwrap();
        let elapsed = sim::elapsed() - start;
        scene.read(0).await.unwrap();

        let counted = counters(&scene, 0);
        assert_eq!((counted.writes, counted.written_bytes), (2, 2 * BLOCK_SIZE));
        assert_eq!((counted.reads, counted.read_bytes), (1, BLOCK_SIZE));
        assert!(counted.write_time.abs_diff(elapsed) < elapsed / 50, "{counted:?}");
        assert_eq!(counters(&scene, 1).writes, 0);
    });
}
