//! Lets other tasks have the Node reported before the next interval.

use std::sync::Arc;
use tokio::sync::Notify;

/// Wakes the [`StatusReporter`](super::StatusReporter). Requests that arrive while it is busy count as one.
#[derive(Clone, Default)]
pub struct StatusTrigger(Arc<Notify>);

impl StatusTrigger {
    /// Call it when the stored Node, or something that the Node reports, has changed.
    pub fn request_report(&self) {
        self.0.notify_one();
    }

    pub(super) async fn requested(&self) {
        self.0.notified().await;
    }
}
