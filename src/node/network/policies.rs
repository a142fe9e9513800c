//! Programs NetworkPolicies for this node's pods: before a pod is attached, and on every change.

use crate::object_cache::PolicyTracker;
use crate::shared::Shared;
use raftsman_network::interface::NetworkError;
use tokio::sync::Mutex;

/// The policies that have been passed to the network.
#[derive(Default)]
pub struct AppliedPolicies(Mutex<PolicyTracker>);

impl Shared {
    /// Applies the current network policies.
    ///
    /// # Errors
    /// The network failed to apply them. The previous policies stay in force.
    pub async fn apply_network_policies(&self) -> Result<(), NetworkError> {
        let mut applied = self.applied_policies.0.lock().await;
        let changes = applied.update(&self.cache);
        if changes.is_empty() {
            return Ok(());
        }
        let result = self.network.set_policies(changes).await;
        applied.is_synced = result.is_ok();
        result
    }
}
