//! Builds the summaries of changed Nodes on every master, so that a new leader's passes over all nodes parse none.

use raftsman_controllers::NodeSummary;
use raftsman_master_base::tables;
use raftsman_reconciler::objects::NODES;
use raftsman_state::View;
use raftsman_state::store::Store;
use raftsman_util::panic_guard;
use std::sync::Arc;
use std::time::Duration;

/// Changes are collected for this long.
const SYNC_DELAY: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub async fn run(store: Arc<dyn Store>) {
    loop {
        tokio::time::sleep(SYNC_DELAY).await;
        let view = store.view();
        let changed = tables::changed(&*store, &["nodes"], &view);
        if let Err(panicked) = panic_guard::try_catch_blocking(move || summarize(&view)).await {
            panicked.record("node-summaries", "reading the Nodes");
        }
        changed.await;
    }
}

fn summarize(view: &View) {
    for node in view.list(&NODES, None) {
        NodeSummary::of(node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::{Body, Key, Op, Txn};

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
}
