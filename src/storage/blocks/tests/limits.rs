//! What a volume takes of its nodes' disks and bandwidth, in the scenes of [`crate::scenarios`].

use crate::scenarios::{BLOCKS, Scene, scenario};
use crate::world::{World, blocks_of, claim, millis, node, options};
use raftsman_blocks::{BLOCK_SIZE, BlockDevice, Counters, Error, ScrubReport};
use raftsman_raft::sim::{self, Crash};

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

#[test]
fn a_receiver_keeps_to_its_rate_with_several_senders() {
    let test = async {
        let world = World::new(0);
        let mut rebuilds = Vec::new();
        for (at, volume) in ["a", "b", "c"].into_iter().enumerate() {
            let fill = |host: raftsman_blocks::Host| async move {
                let replica = host.create(volume, SIZE).await?;
                let device = replica.attach(&claim(replica.id(), 1)).await?;
                for block in 0..BLOCKS {
                    device.write(block * BLOCK_SIZE, blocks_of(1, 1)).await?;
                }
                Ok::<_, Error>(replica)
            };
            let founder = world.on_host(at, fill).await.unwrap();

            let lineage = founder.id().lineage;
            let copy = world.on_host(3, |host| async move { host.join(volume, lineage, SIZE).await }).await.unwrap();
            rebuilds.push(world.on_host(at, |_| async move { founder.add_copy(copy.id(), &node(3), None).await }));
        }

        let start = sim::elapsed();
        futures::future::try_join_all(rebuilds).await.unwrap();
        sim::elapsed() - start
    };

    let elapsed = sim::run(0, test).unwrap();
    assert!(elapsed > millis(900 * 3 * SIZE / options().background_rate), "{elapsed:?}");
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
