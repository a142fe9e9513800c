//! Programs NetworkPolicies for this node's pods: before a pod is attached, and on every change.

use crate::events::EventRecorder;
use ipnet::IpNet;
use parking_lot::RwLock;
use raftsman_config::PerFamily;
use raftsman_network::interface::{Network, NetworkError};
use raftsman_node_objects::cache::{ObjectCache, PolicyTracker};
use std::sync::Arc;
use tokio::sync::Mutex;

/// Passes the cached policies to the network, for the reconciler and the pod workers.
pub struct PolicyEnforcer {
    /// The policies that have been passed to the network. Locked for a whole update, so that updates stay in order.
    applied: Mutex<PolicyTracker>,
    pod_cidr: PerFamily<IpNet>,
    network: Arc<dyn Network>,
    cache: Arc<RwLock<ObjectCache>>,
    events: EventRecorder,
}

impl PolicyEnforcer {
    /// `pod_cidr` is that of the whole cluster.
    pub fn new(
        pod_cidr: PerFamily<IpNet>,
        network: Arc<dyn Network>,
        cache: Arc<RwLock<ObjectCache>>,
        events: EventRecorder,
    ) -> Self {
        Self { applied: Mutex::default(), pod_cidr, network, cache, events }
    }

    /// Applies the current network policies.
    ///
    /// # Errors
    /// The network failed to apply them. The previous policies stay in force.
    pub async fn apply(&self) -> Result<(), NetworkError> {
        let mut applied = self.applied.lock().await;
        applied.set_pod_cidrs(self.federation_pod_cidrs());

        let changes = applied.update(&self.cache);
        for (pod, message) in std::mem::take(&mut applied.warnings) {
            self.events.warning("Pod", &pod.metadata, "NetworkLimitExceeded", message);
        }

        if changes.is_empty() {
            return Ok(());
        }

        let result = self.network.set_policies(changes).await;
        applied.is_synced = result.is_ok();
        result
    }

    fn federation_pod_cidrs(&self) -> Vec<IpNet> {
        let mut cidrs = vec![self.pod_cidr.first];
        cidrs.extend(self.pod_cidr.second);

        for (_, remote) in self.cache.read().cluster_networks() {
            cidrs.extend(&remote.pod_cidrs);
        }

        cidrs
    }
}
