//! Waits for changes to a set of resources.

use raftsman_state::store::Store;
use raftsman_state::{Resource, Table, View};

/// The newest revision of any of the resources. It grows whenever one of them changes.
pub fn newest_revision(view: &View, resources: &[&str]) -> u64 {
    let tables = resources.iter().filter_map(|name| view.table(&Resource::from(*name)));
    tables.map(Table::newest_revision).max().unwrap_or(0)
}

/// Returns when [`newest_revision`] differs from `seen`, or the store stops. Unlike [`changed`], it keeps no View alive.
pub async fn changed_since(store: &dyn Store, resources: &[&str], seen: u64) {
    let mut revisions = store.revisions();
    while newest_revision(&store.view(), resources) == seen {
        if revisions.changed().await.is_err() {
            return;
        }
    }
}

/// Returns when one of the resources has changed since `seen`, or the store stops.
pub async fn changed(store: &dyn Store, resources: &[&str], seen: &View) {
    let resources: Vec<Resource> = resources.iter().map(|name| Resource::from(*name)).collect();
    let newest = |view: &View| -> Vec<u64> {
        resources.iter().map(|resource| view.table(resource).map_or(0, Table::newest_revision)).collect()
    };
    let mut revisions = store.revisions();
    let seen = newest(seen);
    while newest(&store.view()) == seen {
        if revisions.changed().await.is_err() {
            return;
        }
    }
}
