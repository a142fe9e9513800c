//! Enforces `systemReserved` and `kubeReserved` by limits on the cgroup above all pods.
//!
//! Mirrors Kubernetes' `pkg/kubelet/cm/node_container_manager_linux.go`, with its default `enforceNodeAllocatable: [pods]`.

mod plan;
#[cfg(test)]
mod tests;

pub use plan::{Reservations, add_default_reservations};

use crate::events::EventRecorder;
use parking_lot::RwLock;
use raftsman_api::pod::requests;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::is_terminal;
use raftsman_runtime::interface::{Pods, RuntimeError};
use std::sync::Arc;
use std::time::Duration;

/// Same as the kubelet's. The kernel has no notification for falling usage.
const RETRY_DELAY: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct ReservationEnforcer {
    pub reservations: Reservations,
    pub pods: Arc<dyn Pods>,
    pub cache: Arc<RwLock<ObjectCache>>,
    pub events: EventRecorder,
}

impl ReservationEnforcer {
    /// Runs until all limits are in effect.
    pub async fn run(self) {
        loop {
            let problems = self.enforce().await.unwrap_or_else(|error| vec![error.to_string()]);
            if problems.is_empty() {
                return;
            }

            let message = format!("Failed to update Node Allocatable limits: {}", problems.join("; "));
            tracing::warn!("{message}");
            self.events.node_warning("FailedNodeAllocatableEnforcement", message);
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Sets the limits that can be set now, and returns why the others cannot.
    async fn enforce(&self) -> Result<Vec<String>, RuntimeError> {
        let usage = self.pods.node_usage().await?;
        let plan = self.reservations.plan(usage, self.requested_memory());

        let mut problems = plan.deferred;
        for limit in plan.limits {
            problems.extend(self.pods.limit_node(limit).await.err().map(|error| error.to_string()));
        }

        Ok(problems)
    }

    /// The memory requests of the node's unfinished pods, in bytes.
    fn requested_memory(&self) -> u64 {
        let cache = self.cache.read();
        let unfinished = cache.pods().map(|(_, pod)| pod).filter(|pod| !pod.status.as_ref().is_some_and(is_terminal));

        unfinished
            .filter_map(|pod| serde_json::to_value(&pod.spec).ok())
            .filter_map(|spec| u64::try_from(requests(&spec).get("memory")?.value()).ok())
            .fold(0, u64::saturating_add)
    }
}
