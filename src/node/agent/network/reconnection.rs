//! Keeps Services working while a node reconnects to its masters.
//!
//! Masters that were cut off have marked all pods as not ready. A node receives that state just before the nodes' reports correct it.

use raftsman_network::interface::{Endpoint, ServiceEntry};
use raftsman_node_objects::cache::{Name, ObjectCache};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

const GRACE_PERIOD: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct ReconnectionGrace {
    /// This node's condition `Ready` is `Unknown`.
    is_lost: bool,
    ends_at: Option<Instant>,
    /// The Services that have kept endpoints.
    services: BTreeSet<Name>,
}

impl ReconnectionGrace {
    /// Starts the period when the node learns that the masters had lost it.
    pub fn observe(&mut self, cache: &ObjectCache, node: &str) {
        let status = cache.node(node).and_then(|node| node.status.as_ref());
        let mut conditions = status.into_iter().flat_map(|status| status.conditions.iter().flatten());
        let is_lost = conditions.any(|condition| condition.type_ == "Ready" && condition.status == "Unknown");

        if is_lost && !self.is_lost {
            self.ends_at = Some(Instant::now() + GRACE_PERIOD);
        }
        self.is_lost = is_lost;
    }

    /// During the period, a port without ready endpoints keeps those that were ready and are not being deleted.
    pub fn keep_endpoints(&mut self, name: &Name, old: &ServiceEntry, new: &mut ServiceEntry) {
        if self.ends_at.is_none() {
            return;
        }

        for (old, new) in old.ports.iter().zip(&mut new.ports) {
            if old.name != new.name || new.endpoints.iter().any(|endpoint| endpoint.ready) {
                continue;
            }

            for endpoint in new.endpoints.iter_mut().filter(|endpoint| !endpoint.terminating) {
                let was_ready =
                    |other: &&Endpoint| other.ready && other.ip == endpoint.ip && other.port == endpoint.port;

                if let Some(previous) = old.endpoints.iter().find(was_ready) {
                    endpoint.clone_from(previous);
                    self.services.insert(name.clone());
                }
            }
        }
    }

    /// Waits for the end of a period, and returns the Services to compute again. Cancel safe.
    pub async fn expire(&mut self) -> BTreeSet<Name> {
        let Some(end) = self.ends_at else { return std::future::pending().await };
        tokio::time::sleep_until(end).await;

        self.ends_at = None;
        std::mem::take(&mut self.services)
    }
}
