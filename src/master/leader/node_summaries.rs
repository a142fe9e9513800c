//! Builds the summaries of changed Nodes on every master, so that a new leader's passes over all nodes parse none.

use raftsman_controllers::NodeSummary;
use raftsman_master_base::tables;
use raftsman_reconciler::objects::NODES;
use raftsman_state::store::Store;
use raftsman_state::{Object, View};
use raftsman_util::panic_guard;
use std::sync::Arc;
use std::time::Duration;

/// Changes are collected for this long.
const SYNC_DELAY: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub async fn run(store: Arc<dyn Store>) {
    let mut summarized = None;

    loop {
        tokio::time::sleep(SYNC_DELAY).await;
        let view = store.view();
        let changed = tables::changed(&*store, &["nodes"], &view);
        let since = summarized.replace(view.revision());
        if let Err(panicked) = panic_guard::try_catch_blocking(move || summarize(&view, since)).await {
            panicked.record("node-summaries", "reading the Nodes");
        }
        changed.await;
    }
}

fn summarize(view: &View, since: Option<u64>) {
    for node in changed_nodes(view, since) {
        NodeSummary::of(node);
    }
}

/// The current versions of the Nodes that changed after a revision. All Nodes if the history does not reach it.
fn changed_nodes(view: &View, since: Option<u64>) -> Vec<&Arc<Object>> {
    match since.and_then(|revision| view.changes_after(&NODES, revision).ok()) {
        Some(changes) => changes.filter_map(|change| view.get(change.key())).collect(),
        None => view.list(&NODES, None).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::{Body, Key, Op, State, Txn};
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use std::collections::BTreeSet;

    #[tokio::test(start_paused = true)]
    async fn a_changed_node_is_summarized_before_it_is_read() {
        let store = Arc::new(MemoryStore::default());
        tokio::spawn(run(store.clone()));
        for name in ["first", "second"] {
            let key = Key::new(&NODES, "", name);
            let body = Body::plain(r#"{"status":{"conditions":[{"type":"Ready","status":"True"}]}}"#.to_owned());
            let put = Op::Put { key: key.clone(), meta: Arc::default(), body };
            store.propose(Txn { ops: vec![put], ..Txn::default() }).await.unwrap();
            tokio::time::sleep(2 * SYNC_DELAY).await;
            assert!(store.view().get(&key).unwrap().summary(|_| NodeSummary::default()).is_ready);
        }
    }

    #[test]
    fn following_changes_reads_the_nodes_that_a_scan_finds_newer() {
        for seed in 0..20 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut state = State::default();

            for step in 0..50 {
                let since = state.view().revision();
                for _ in 0..rng.random_range(0..4) {
                    let key = Key::new(&NODES, "", &format!("n{}", rng.random_range(0..8)));
                    let op = match rng.random_bool(0.2) {
                        true => Op::Delete { key },
                        false => Op::Put { key, meta: Arc::default(), body: Body::plain("{}") },
                    };
                    state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
                }

                let view = state.view();
                let followed: BTreeSet<&Key> =
                    changed_nodes(&view, Some(since)).into_iter().map(|node| &node.key).collect();
                let newer = changed_nodes(&view, None).into_iter().filter(|node| node.revision > since);
                let expected: BTreeSet<&Key> = newer.map(|node| &node.key).collect();
                assert_eq!(followed, expected, "seed {seed}, step {step}");
            }
        }
    }
}
