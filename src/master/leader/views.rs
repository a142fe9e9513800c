//! Supplies the store's views to the controller runner.

use raftsman_reconciler::ViewSource;
use raftsman_state::View;
use raftsman_state::store::Store;
use std::sync::Arc;
use tokio::sync::watch;

/// This member's views. On the leader they include every acknowledged write.
pub struct StoreViews(pub Arc<dyn Store>);

impl ViewSource for StoreViews {
    fn view(&self) -> View {
        self.0.view()
    }

    fn revisions(&self) -> watch::Receiver<u64> {
        self.0.revisions()
    }
}
