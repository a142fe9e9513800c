//! Tests of members that join during a brief partition, or are removed.

use super::{form_cluster, leader};
use raftsman_state::store::{MemberChange, StoreError};
use raftsman_store::sim::{self, World};
use std::time::Duration;

/// Partitions the leader from a joining member `cut_after` its start. The member must still become a voter soon.
fn join_with_partition(cut_after: Duration) {
    let joined = sim::run(1, async move {
        let world = World::new(1, 1, |_| {});
        form_cluster(&world).await;
        let leader_client = leader(&world).unwrap();

        let name = "m2".to_owned();
        let address = "127.0.0.1:10002".to_owned();
        let change = MemberChange::Add { name: name.clone(), address, voter: true, replaces: None, key: name.clone() };
        assert_eq!(leader_client.change_members(change).await.unwrap().member, 2);
        world.add(2, &name);
        world.start(2).await.unwrap();

        sim::sleep(cut_after).await;
        world.partition(1, 2);
        world.partition(2, 1);
        sim::sleep(Duration::from_millis(250)).await;
        world.heal();

        let start = sim::elapsed();
        while !leader_client.status().members.iter().any(|member| member.id == 2 && member.voter) {
            assert!(
                sim::elapsed() - start < Duration::from_secs(5),
                "cut after {cut_after:?}: the member was never promoted"
            );
            sim::sleep(Duration::from_millis(10)).await;
        }
    });
    joined.unwrap();
}

#[test]
fn joining_member_is_promoted_despite_partition_at_any_time() {
    (0..1000).step_by(5).for_each(|after| join_with_partition(Duration::from_millis(after)));
}

/// No peer contacts a removed learner any more, and the peers that it knows may be gone soon.
#[test]
fn removed_learner_is_notified_immediately() {
    sim::run(32, async {
        let world = World::new(32, 3, |_| {});
        form_cluster(&world).await;
        let leader_client = leader(&world).unwrap();
        let member = (1..=3).find(|id| *id != leader_client.member()).unwrap();
        let client = world.client(member).unwrap();

        leader_client.change_members(MemberChange::Demote { member }).await.unwrap();
        leader_client.change_members(MemberChange::Remove { member }).await.unwrap();
        sim::sleep(Duration::from_millis(500)).await;

        let ended = client.ended();
        assert!(matches!(ended, Some(StoreError::Removed(_))), "{ended:?}");
    })
    .unwrap();
}
