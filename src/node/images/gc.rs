//! Periodic image garbage collection.

use super::gc_policy;
use crate::shared::Shared;
use raftsman_runtime::interface::GcResult;
use std::sync::Arc;
use std::time::Duration;

/// Same as the kubelet's.
const GC_INTERVAL: Duration = Duration::from_secs(300);

pub struct ImageGc {
    pub shared: Arc<Shared>,
}

impl ImageGc {
    /// Runs until the agent stops.
    pub async fn run(&self) {
        let policy = gc_policy(&self.shared.config);

        loop {
            tokio::time::sleep(GC_INTERVAL).await;
            match self.shared.images.collect(policy).await {
                Ok(GcResult { excess_usage_percent: Some(used), .. }) => self.shared.emit_node_warning(
                    "FreeDiskSpaceFailed",
                    format!(
                        "the image filesystem is {used}% full and no unused image could be removed; check for other data on it, such as logs and volumes"
                    ),
                ),
                Ok(_) => {}
                Err(error) => self.shared.emit_node_warning("ImageGCFailed", error.to_string()),
            }
        }
    }
}
