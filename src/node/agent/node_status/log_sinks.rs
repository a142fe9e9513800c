//! Reports the problems of log shipping in an annotation of the Node, for `raftsman status`.

use k8s_openapi::api::core::v1::Node;
use raftsman_logs::ship::{Shipper, WARNINGS_ANNOTATION};
use std::time::Duration;
use tokio::time::Instant;

/// The warnings contain counts, and each change is a write on the masters.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before reporting that a sink started or stopped failing. Limits the writes that a flapping sink causes.
const CHANGE_DELAY: Duration = Duration::from_secs(5);

pub struct LogSinkReport<'a> {
    shipper: &'a Shipper,
    warnings: String,
    refresh_at: Instant,
    change_due: Option<Instant>,
}

impl<'a> LogSinkReport<'a> {
    pub fn new(shipper: &'a Shipper) -> Self {
        Self { shipper, warnings: String::new(), refresh_at: Instant::now(), change_due: None }
    }

    pub fn set_annotation(&mut self, node: &mut Node) {
        if self.refresh_at <= Instant::now() {
            self.warnings = self.shipper.warnings().join("\n");
            self.refresh_at = Instant::now() + REFRESH_INTERVAL;
        }
        // An empty value makes the masters remove the annotation.
        node.metadata.annotations.get_or_insert_default().insert(WARNINGS_ANNOTATION.to_owned(), self.warnings.clone());
    }

    /// Returns when the Node should be reported again. Cancel-safe.
    pub async fn changed(&mut self) {
        if self.change_due.is_none() {
            self.shipper.health_changed().await;
        }
        let due = *self.change_due.get_or_insert_with(|| Instant::now() + CHANGE_DELAY);
        tokio::time::sleep_until(due).await;
        self.change_due = None;
        self.refresh_at = due;
    }
}
