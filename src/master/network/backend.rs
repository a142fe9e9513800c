//! Publishes the pod network backend from this master's configuration to nodes, and maintains cloud routes if the
//! backend is `cloud`.

use crate::changes;
use crate::cloud::{self, CloudRoutes, NodeRoute};
use raftsman_config::{BackendName, NetworkConfig};
use raftsman_master_base::backend::{effective_settings, settings_key, stored_settings};
use raftsman_state::store::Store;
use raftsman_state::{Body, Compare, Meta, Op, Outcome, Txn, View};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

const WRITE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Interval for reapplying routes that others may have changed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
/// A pass reads every node, so Node changes are collected for this long.
const MIN_SYNC_INTERVAL: Duration = Duration::from_millis(100);
const CLOUD_RETRY_DELAY: Duration = Duration::from_secs(10);

#[cfg(test)]
thread_local! {
    /// The passes over all nodes on this thread.
    static PASSES: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// The cloud routes that a pass sets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Changes,
    /// Also the recorded ones, if others may have changed them.
    Resync,
}

pub struct BackendTask {
    pub store: Arc<dyn Store>,
    pub network: NetworkConfig,
    pub term: u64,
}

impl BackendTask {
    /// Returns after publishing, unless there are cloud routes to maintain.
    pub async fn run(self) {
        let routes = self.network.cloud.as_ref().filter(|_| self.network.backend == Some(BackendName::Cloud));
        let Some(routes) = routes.and_then(cloud::provider) else { return self.publish().await };

        // Set up the cloud routes before nodes rely on them.
        while !self.sync_routes(&*routes, Pass::Resync).await {
            tokio::time::sleep(CLOUD_RETRY_DELAY).await;
        }
        self.publish().await;

        let mut pass = Pass::Changes;
        loop {
            let revision = self.store.view().revision();
            while !self.sync_routes(&*routes, pass).await {
                tokio::time::sleep(CLOUD_RETRY_DELAY).await;
            }
            tokio::time::sleep(MIN_SYNC_INTERVAL).await;

            let changed =
                changes::wait_for(&*self.store, &["nodes"], revision, |change, _| cloud::is_affected_by(change));
            pass = match tokio::time::timeout(RESYNC_INTERVAL, changed).await {
                Ok(()) => Pass::Changes,
                Err(_) => Pass::Resync,
            };
        }
    }

    /// Reconciles the cloud's routes. Returns `false` if any failed.
    async fn sync_routes(&self, cloud: &dyn CloudRoutes, pass: Pass) -> bool {
        #[cfg(test)]
        PASSES.set(PASSES.get() + 1);

        let view = self.store.view();
        let cloud::Plan { set: new, remove: gone } = cloud::plan(&view);
        let set: Vec<NodeRoute> = if pass == Pass::Resync && cloud.needs_resync() {
            cloud::routes(&view).into_values().collect()
        } else {
            new
        };

        let mut ops = Vec::new();
        let mut succeeded = true;
        if !gone.is_empty() {
            for (route, result) in gone.iter().zip(cloud.remove(&gone).await) {
                match result {
                    Ok(()) => ops.push(Op::Delete { key: cloud::key(&route.pods) }),
                    Err(error) => succeeded = log_failure(route, &*error),
                }
            }
        }

        if !set.is_empty() {
            for (route, result) in set.iter().zip(cloud.set(&set).await) {
                let json = serde_json::to_vec(route).unwrap_or_default();
                let key = cloud::key(&route.pods);
                let recorded = view.get(&key).is_some_and(|recorded| *recorded.json() == *json);
                match result {
                    Ok(()) if recorded => {}
                    Ok(()) => ops.push(Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain(json) }),
                    Err(error) => succeeded = log_failure(route, &*error),
                }
            }
        }

        (ops.is_empty() || self.write(ops).await) && succeeded
    }

    async fn publish(&self) {
        if self.network.backend.is_none()
            && let Err(error) = stored_settings(&self.store.view())
        {
            tracing::error!(%error, "the stored pod network settings are unreadable; set network.backend to replace them");
            return;
        }

        let current = effective_settings(&self.store.view(), &self.network).name;
        if self.network.backend.is_none()
            && let Some(detected) = self.network.detected
            && detected.backend != current
        {
            tracing::warn!(%current, detected = %detected.backend, "keeping the stored backend; set network.backend to change it");
        }

        while let Some(op) = plan(&self.store.view(), &self.network) {
            if self.write(vec![op]).await {
                tracing::info!("published the pod network settings");
            } else {
                tokio::time::sleep(WRITE_RETRY_DELAY).await;
            }
        }
    }

    async fn write(&self, ops: Vec<Op>) -> bool {
        let txn = Txn { compares: vec![Compare::Term(self.term)], ops, ..Txn::default() };
        match self.store.propose(txn).await {
            Ok(outcome) => matches!(outcome, Outcome::Committed(_)),
            Err(error) => {
                tracing::debug!(%error, "failed to write the network backend state");
                false
            }
        }
    }
}

fn log_failure(route: &NodeRoute, error: &dyn Error) -> bool {
    let error = error.to_string();
    tracing::error!(node = route.node, pods = %route.pods, error, "failed to update the cloud route for a node's pods");
    false
}

/// The write that publishes the backend, unless it is current.
fn plan(view: &View, network: &NetworkConfig) -> Option<Op> {
    let desired = effective_settings(view, network);
    let is_kept = match stored_settings(view) {
        Ok(stored) => stored.unwrap_or_default() == desired,
        // A default or detected backend could differ from the one in use, and turn off encryption.
        Err(_) => network.backend.is_none(),
    };
    if is_kept {
        return None;
    }

    let json = serde_json::to_vec(&desired).ok()?;
    Some(Op::Put { key: settings_key(), meta: Arc::new(Meta::default()), body: Body::plain(json) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{create_one_per_millisecond, put};
    use raftsman_state::memory::MemoryStore;
    use serde_json::json;

    fn start_with_cloud(store: &Arc<MemoryStore>) {
        let cloud = Some(raftsman_config::CloudConfig { aws: None, exec: Some("/bin/false".into()) });
        let network = NetworkConfig { backend: Some(BackendName::Cloud), cloud, ..NetworkConfig::default() };
        tokio::spawn(BackendTask { store: store.clone(), network, term: 1 }.run());
    }

    #[tokio::test]
    async fn publishes_backend_once_and_only_if_configured() {
        let store = Arc::new(MemoryStore::default());
        let backend = |name| NetworkConfig { backend: Some(name), ..NetworkConfig::default() };

        let default = plan(&store.view(), &backend(BackendName::HostGw));
        assert!(
            default.is_none() && plan(&store.view(), &NetworkConfig::default()).is_none(),
            "host-gw is the default"
        );

        let op = plan(&store.view(), &backend(BackendName::Vxlan)).unwrap();
        store.propose(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
        assert!(plan(&store.view(), &backend(BackendName::Vxlan)).is_none());

        assert!(
            plan(&store.view(), &NetworkConfig::default()).is_none(),
            "a master without the setting keeps the current backend"
        );
        assert!(plan(&store.view(), &backend(BackendName::HostGw)).is_some());
    }

    #[tokio::test]
    async fn only_a_configured_backend_replaces_unreadable_settings() {
        let store = MemoryStore::default();
        let key = settings_key();
        put(&store, key.resource.as_str(), "", key.name(), json!({ "name": "unknown" })).await;

        let json = r#"{"detected":{"backend":"vxlan","nodeLoadBalancer":true}}"#;
        let detected: NetworkConfig = serde_json::from_str(json).unwrap();
        assert!(plan(&store.view(), &detected).is_none());

        let configured = NetworkConfig { backend: Some(BackendName::HostGw), ..NetworkConfig::default() };
        assert!(plan(&store.view(), &configured).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn changes_of_nodes_are_collected_into_few_passes() {
        let store = Arc::new(MemoryStore::default());
        // The nodes have no pod CIDRs, so the program never runs.
        start_with_cloud(&store);
        let elapsed = create_one_per_millisecond(&*store, "nodes", 500).await;
        let limit = elapsed.as_millis() as usize / 100 + 2;
        assert!((3..=limit).contains(&PASSES.get()), "{} passes in {elapsed:?}", PASSES.get());
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_change_of_a_route_causes_a_pass() {
        let store = Arc::new(MemoryStore::default());
        let spec = json!({ "podCIDR": "10.244.1.0/24" });
        put(&*store, "nodes", "", "n1", json!({ "spec": spec })).await;
        start_with_cloud(&store);
        tokio::time::sleep(2 * MIN_SYNC_INTERVAL).await;

        for (status, expected) in [
            (json!({ "conditions": [{ "type": "Ready", "status": "True" }] }), 0),
            (json!({ "addresses": [{ "type": "InternalIP", "address": "192.0.2.1" }] }), 1),
        ] {
            PASSES.set(0);
            put(&*store, "nodes", "", "n1", json!({ "spec": spec, "status": status })).await;
            tokio::time::sleep(2 * MIN_SYNC_INTERVAL).await;
            assert_eq!(PASSES.get(), expected, "{status}");
        }
    }

    #[test]
    fn restored_cluster_takes_configured_settings_but_not_detected_ones() {
        let json = r#"{"detected":{"backend":"vxlan","nodeLoadBalancer":true}}"#;
        let mut network: NetworkConfig = serde_json::from_str(json).unwrap();
        let mut state = raftsman_state::State::default();
        assert!(plan(&state.view(), &network).is_some());

        state.apply(1, &Txn { ops: vec![Op::BeginEpoch { revision: 1000, epoch: 7 }], ..Txn::default() });
        assert!(plan(&state.view(), &network).is_none());

        network.node_load_balancer = Some(true);
        assert!(plan(&state.view(), &network).is_some());
    }
}
