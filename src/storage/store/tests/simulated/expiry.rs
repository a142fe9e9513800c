//! Tests of history compaction by age.

use super::{form_cluster, leader, put, wait_ready};
use crate::harness::key;
use raftsman_state::{Op, Outcome, Resource, Txn};
use raftsman_store::sim::{self, Client, Crash, World};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

async fn commit(client: &Client, txn: Txn) -> u64 {
    let Outcome::Committed(revisions) = client.propose(txn).await.unwrap() else { panic!("not committed") };
    revisions[0]
}

fn delete(name: &str) -> Txn {
    Txn { ops: vec![Op::Delete { key: key(name) }], ..Txn::default() }
}

#[test]
fn a_deleted_object_expires_despite_a_leader_change_and_idle_watches_resume() {
    let run = sim::run(1, async {
        let world = World::new(1, 3, |_| {});
        form_cluster(&world).await;
        let first = leader(&world).unwrap();
        let resource = key("a").resource;
        let created = commit(&first, put("a", "confidential")).await;
        let deleted = commit(&first, delete("a")).await;
        let mut other = put("b", "x");
        if let Op::Put { key, .. } = &mut other.ops[0] {
            key.resource = Resource::from("pods");
        }
        commit(&first, other).await;

        sim::sleep(4 * MINUTE).await;
        assert!(first.view().table_at(&resource, created).unwrap().get("default", "a").is_some());
        let recent = commit(&first, put("c", "x")).await;
        world.crash(first.status().member, Crash::Process);
        sim::sleep(2 * MINUTE + Duration::from_secs(15)).await;

        let view = leader(&world).unwrap().view();
        assert!(view.table_at(&resource, created).is_err(), "the deleted object is still readable");
        let resumed: Vec<u64> = view.changes_after(&resource, deleted).unwrap().map(|change| change.revision).collect();
        assert_eq!(resumed, [recent]);
    });
    run.unwrap();
}

#[test]
fn history_stays_for_a_whole_period_after_a_restart() {
    let run = sim::run(1, async {
        let world = World::new(1, 1, |_| {});
        form_cluster(&world).await;
        let client = leader(&world).unwrap();
        let resource = key("a").resource;

        let created = commit(&client, put("a", "x")).await;
        commit(&client, delete("a")).await;

        world.crash(1, Crash::Process);
        sim::sleep(10 * MINUTE).await;
        world.start(1).await.unwrap();
        let client = wait_ready(&world, 1, MINUTE).await;

        sim::sleep(4 * MINUTE).await;
        assert!(client.view().changes_after(&resource, created).is_ok());
        sim::sleep(3 * MINUTE).await;
        assert!(client.view().changes_after(&resource, created).is_err());
    });
    run.unwrap();
}
