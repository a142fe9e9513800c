//! The node's part of cluster logs: collects its containers' output, and copies it to a master.

mod source;
mod targets;

use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_config::HostConfig;
use raftsman_logs::collect::{ContainerCollector, ContainerInstance};
use raftsman_logs::host::HostLogs;
use raftsman_node_host::log_dir;
use raftsman_node_objects::cache::ObjectCache;
use std::sync::Arc;
pub use targets::MasterTargets;

/// `None` if logs are disabled.
pub fn collector(config: &HostConfig, logs: &HostLogs, cache: Arc<RwLock<ObjectCache>>) -> Option<ContainerCollector> {
    let describe = Box::new(move |instance: &ContainerInstance| source::describe(&cache.read(), instance));
    logs.config.is_enabled().then(|| ContainerCollector::new(logs.clone(), log_dir(config).join("pods"), describe))
}

/// Lets a pod worker have its pod's logs collected before it removes their files.
pub struct LogDrain {
    /// `None` if logs are disabled.
    collector: Option<ContainerCollector>,
    cache: Arc<RwLock<ObjectCache>>,
}

impl LogDrain {
    pub fn new(collector: Option<ContainerCollector>, cache: Arc<RwLock<ObjectCache>>) -> Self {
        Self { collector, cache }
    }

    /// Collects the rest of a pod's logs.
    pub async fn drain(&self, pod: &Pod) {
        let Some(collector) = &self.collector else { return };
        let Some(uid) = &pod.metadata.uid else { return };

        // A pod that was deleted by force has already left the cache.
        let cache = Arc::clone(&self.cache);
        let pod = pod.clone();
        collector.drain(uid, Box::new(move |instance| source::describe_pod(&cache.read(), &pod, instance))).await;
    }
}

/// Adds namespace UIDs to streams that started without one, because the node had not yet received their namespace.
pub async fn complete_sources(collector: ContainerCollector, cache: Arc<RwLock<ObjectCache>>) {
    let mut namespaces = cache.read().namespace_uids.subscribe();
    loop {
        collector.complete_sources().await;
        if namespaces.changed().await.is_err() {
            return;
        }
    }
}
