//! Periodic image garbage collection.

use crate::events::EventRecorder;
use raftsman_runtime::interface::{GcPolicy, GcResult, Images};
use std::sync::Arc;
use std::time::Duration;

/// Same as the kubelet's.
const GC_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Clone)]
pub struct ImageGc {
    pub policy: GcPolicy,
    pub images: Arc<dyn Images>,
    pub events: EventRecorder,
}

impl ImageGc {
    /// Runs until the agent stops.
    pub async fn run(self) {
        loop {
            tokio::time::sleep(GC_INTERVAL).await;
            match self.images.collect(self.policy).await {
                Ok(GcResult { excess_usage_percent: Some(used), .. }) => self.events.node_warning(
                    "FreeDiskSpaceFailed",
                    format!(
                        "the image filesystem is {used}% full and no unused image could be removed; check for other data on it, such as logs and volumes"
                    ),
                ),
                Ok(_) => {}
                Err(error) => self.events.node_warning("ImageGCFailed", error.to_string()),
            }
        }
    }
}
