//! Waits for changes to a set of resources.

use raftsman_state::store::Store;
use raftsman_state::{Change, Resource, Table, View};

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

/// Like [`changed`], but only for a change that `is_relevant`. Also completes when changes may have been missed, after a
/// compaction or a restore.
pub fn changed_where<'a, F>(
    store: &'a dyn Store,
    resources: &[&str],
    seen: &View,
    is_relevant: F,
) -> impl Future<Output = ()> + Send + use<'a, F>
where
    F: Fn(&Change) -> bool + Send + Sync + 'static,
{
    let resources: Vec<Resource> = resources.iter().map(|name| Resource::from(*name)).collect();
    let epoch = seen.epoch();
    let mut cursor = seen.revision();

    async move {
        let mut revisions = store.revisions();
        loop {
            {
                let view = store.view();
                if view.epoch() != epoch || has_relevant_change(&view, &resources, cursor, &is_relevant) {
                    return;
                }
                cursor = view.revision();
            }

            if revisions.changed().await.is_err() {
                return;
            }
        }
    }
}

fn has_relevant_change(view: &View, resources: &[Resource], after: u64, is_relevant: &dyn Fn(&Change) -> bool) -> bool {
    resources.iter().any(|resource| match view.changes_after(resource, after) {
        Ok(mut changes) => changes.any(|change| is_relevant(change)),
        Err(_) => true,
    })
}

fn newest_revisions(view: &View, resources: &[Resource]) -> Vec<u64> {
    resources.iter().map(|resource| view.table(resource).map_or(0, Table::newest_revision)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::{Body, Key, Op, Txn};
    use std::pin::{Pin, pin};
    use std::sync::Arc;
    use std::task::{Context, Waker};

    async fn commit(store: &MemoryStore, op: Op) {
        store.propose(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
    }

    fn put(name: &str) -> Op {
        let key = Key::new(&Resource::from("services"), "x", name);
        Op::Put { key, meta: Arc::default(), body: Body::plain("{}") }
    }

    fn is_wanted(change: &Change) -> bool {
        change.key().name() == "wanted"
    }

    fn is_complete(future: Pin<&mut impl Future<Output = ()>>) -> bool {
        future.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[tokio::test]
    async fn only_a_relevant_or_missed_change_ends_the_wait() {
        let store = MemoryStore::default();

        let mut waiting = pin!(changed_where(&store, &["services"], &store.view(), is_wanted));
        commit(&store, put("other")).await;
        assert!(!is_complete(waiting.as_mut()));

        commit(&store, put("wanted")).await;
        assert!(is_complete(waiting.as_mut()));

        let mut waiting = pin!(changed_where(&store, &["services"], &store.view(), is_wanted));
        commit(&store, put("other")).await;
        commit(&store, Op::Compact { resource: Resource::from("services"), floor: store.view().revision() }).await;
        assert!(is_complete(waiting.as_mut()));
    }
}
