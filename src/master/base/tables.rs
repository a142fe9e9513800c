//! Waits for changes to a set of resources.

use raftsman_state::store::Store;
use raftsman_state::{Resource, Table, View};

/// The newest revision of any of the resources. It grows whenever one of them changes.
pub fn newest_revision(view: &View, resources: &[&str]) -> u64 {
    let tables = resources.iter().filter_map(|name| view.table(&Resource::from(*name)));
    tables.map(Table::newest_revision).max().unwrap_or(0)
}

/// Completes when one of the resources has changed since `seen`, or the store stops.
///
/// The future does not borrow `seen`. Drop that before a long wait: a View keeps every object of its revision in memory.
pub fn changed<'a>(store: &'a dyn Store, resources: &[&str], seen: &View) -> impl Future<Output = ()> + Send + use<'a> {
    let resources: Vec<Resource> = resources.iter().map(|name| Resource::from(*name)).collect();
    let seen = newest_revisions(seen, &resources);
    async move {
        let mut revisions = store.revisions();
        while newest_revisions(&store.view(), &resources) == seen {
            if revisions.changed().await.is_err() {
                return;
            }
        }
    }
}

fn newest_revisions(view: &View, resources: &[Resource]) -> Vec<u64> {
    resources.iter().map(|resource| view.table(resource).map_or(0, Table::newest_revision)).collect()
}
