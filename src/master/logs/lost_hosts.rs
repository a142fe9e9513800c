//! Tells the shipper which hosts cannot ship their own logs, so that this master ships its copies of them.

use raftsman_controllers::NodeSummary;
use raftsman_logs::host::HostLogs;
use raftsman_logs::model::LogReader;
use raftsman_state::store::{Members, Store};
use raftsman_state::{Key, Resource, View};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The least time between two evaluations.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(logs: HostLogs, store: Arc<dyn Store>, mut members: watch::Receiver<Arc<Members>>) {
    let mut revisions = store.revisions();
    let nodes = Resource::from("nodes");
    // The revision and the members of the last evaluation.
    let mut last: Option<(u64, Arc<Members>)> = None;

    loop {
        revisions.borrow_and_update();
        let current = members.borrow_and_update().clone();

        // A local view lacks the nodes until the Raft log has been replayed.
        if let Ok(view) = store.recent().await {
            let is_unchanged = last.as_ref().is_some_and(|(revision, members)| {
                *members == current && view.changes_after(&nodes, *revision).is_ok_and(|mut all| all.next().is_none())
            });
            if !is_unchanged {
                let copies = logs.store.streams().into_iter().filter(|stream| !stream.is_origin);
                let hosts: BTreeSet<Arc<str>> = copies.map(|stream| stream.info.id.host.clone()).collect();
                logs.shipper.set_lost_hosts(hosts.into_iter().filter(|host| is_lost(&view, &current, host)).collect());
            }

            last = Some((view.revision(), current));
        }

        tokio::time::sleep(MIN_INTERVAL).await;
        let changed = tokio::select! {
            changed = revisions.changed() => changed,
            changed = members.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// A master that is not a node counts as lost only once it is removed.
pub fn is_lost(view: &View, members: &Members, host: &str) -> bool {
    match view.get(&Key::new(&Resource::from("nodes"), "", host)) {
        // A node that reports itself as not ready still ships.
        Some(node) => NodeSummary::of(node).is_silent,
        None => members.all.iter().all(|member| member.name != host),
    }
}
