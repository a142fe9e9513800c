//! Bounds the history of the in-memory store.

use raftsman_state::store::Store;
use raftsman_state::{Op, Retention, Txn, View};
use std::sync::Arc;
use std::time::Duration;

/// For each resource.
const RETENTION: Retention = Retention { changes: 10_000, bytes: 16 << 20, step: 100_000 };
const MIN_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn compact(store: Arc<dyn Store>) {
    let mut revisions = store.revisions();
    while revisions.changed().await.is_ok() {
        tokio::time::sleep(MIN_INTERVAL).await;

        let Some(txn) = plan(&store.view()) else { continue };
        if let Err(error) = store.propose(txn).await {
            tracing::warn!(%error, "failed to compact history");
        }
    }
}

fn plan(view: &View) -> Option<Txn> {
    let mut ops = Vec::new();
    for (resource, table) in view.tables() {
        ops.extend(table.compaction_floor(RETENTION).map(|floor| Op::Compact { resource: resource.clone(), floor }));
    }

    (!ops.is_empty()).then(|| Txn { compares: Vec::new(), ops, origin: None })
}
