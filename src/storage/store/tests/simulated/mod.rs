//! Deterministic simulation tests of complete members.

mod disk_errors;
mod disks;
mod elections;
mod encryption;
mod expiry;
mod joins;
mod leadership_transfer;
mod power_loss;
mod queues;
mod restarts;
mod tiebreaker;
mod transfers;

use raftsman_state::{Body, Change, Meta, Op, Outcome, Txn, View};
use raftsman_store::sim::{self, Client, World};
use std::sync::Arc;
use std::time::Duration;

/// An acknowledged write: key, value and revision.
type Acknowledged = (String, String, u64);

fn put(name: &str, text: &str) -> Txn {
    let op =
        Op::Put { key: crate::harness::key(name), meta: Arc::new(Meta::default()), body: Body::plain(text.to_owned()) };
    Txn { ops: vec![op], ..Txn::default() }
}

/// Writes and records the write if it is acknowledged. Returns whether it was.
async fn write(client: &Client, name: &str, text: &str, acknowledged: &mut Vec<Acknowledged>) -> bool {
    match client.propose(put(name, text)).await {
        Ok(Outcome::Committed(revisions)) => {
            acknowledged.push((name.to_owned(), text.to_owned(), revisions[0]));
            true
        }
        Ok(other) => panic!("{other:?}"),
        Err(_) => false,
    }
}

/// Waits until a member is ready.
async fn wait_ready(world: &World, id: u64, timeout: Duration) -> Client {
    let start = sim::elapsed();
    loop {
        if let Some(client) = world.client(id)
            && client.health().ready
        {
            return client;
        }
        let status = world.client(id).map(|client| (client.health(), client.ended().map(|error| error.to_string())));
        assert!(sim::elapsed() - start < timeout, "member {id} is not ready within {timeout:?}: {status:?}");
        sim::sleep(Duration::from_millis(5)).await;
    }
}

/// Starts all members and waits until they are ready and one leads.
async fn form_cluster(world: &World) {
    for id in world.machines() {
        world.start(id).await.unwrap();
    }
    for id in world.machines() {
        wait_ready(world, id, Duration::from_secs(20)).await;
    }
    let start = sim::elapsed();
    while leader(world).is_none() {
        assert!(sim::elapsed() - start < Duration::from_secs(1), "all members are ready, but there is no leader");
        sim::sleep(Duration::from_millis(1)).await;
    }
}

fn leader(world: &World) -> Option<Client> {
    world.running().into_iter().filter_map(|id| world.client(id)).find(|client| client.leadership().leading.is_some())
}

/// All changes after a revision, in order.
fn changes(view: &View, after: u64) -> Vec<Arc<Change>> {
    let mut all_changes: Vec<Arc<Change>> = Vec::new();
    for (resource, _) in view.tables() {
        all_changes.extend(view.changes_after(resource, after).unwrap().cloned());
    }
    all_changes.sort_by_key(|change| change.revision);
    all_changes
}

/// Asserts that every acknowledged write is present at its revision, and that revisions have no gaps.
fn assert_contains(view: &View, acknowledged: &[Acknowledged], context: &str) {
    let changes = changes(view, 0);
    assert!(changes.iter().map(|change| change.revision).eq(1..=view.revision()), "{context}: a revision is missing");
    for (name, text, revision) in acknowledged {
        let change =
            changes.get(*revision as usize - 1).unwrap_or_else(|| panic!("{context}: {name} {revision} is gone"));
        assert_eq!((change.key().name(), &change.object.json()[..]), (name.as_str(), text.as_bytes()), "{context}");
    }
}
