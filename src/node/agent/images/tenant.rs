//! Confines the pulls for a tenant's pods.

use crate::network::ClusterAddresses;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_node_objects::cache::{ObjectCache, is_tenant_pod};
use raftsman_runtime::interface::{Images, Tenant};
use std::sync::Arc;

/// The image store as pods may use it. Pod workers have no other access, so none can pull unconfined for a tenant.
pub struct PodImages {
    images: Arc<dyn Images>,
    cache: Arc<RwLock<ObjectCache>>,
    cluster_addresses: Arc<ClusterAddresses>,
}

impl PodImages {
    pub fn new(
        images: Arc<dyn Images>,
        cache: Arc<RwLock<ObjectCache>>,
        cluster_addresses: Arc<ClusterAddresses>,
    ) -> Self {
        Self { images, cache, cluster_addresses }
    }

    pub fn for_pod(&self, pod: &Pod) -> Arc<dyn Images> {
        if !is_tenant_pod(pod, &self.cache.read()) {
            return Arc::clone(&self.images);
        }

        let cluster_addresses = Arc::clone(&self.cluster_addresses);
        self.images.for_tenant(Tenant {
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            is_cluster_address: Arc::new(move |ip| cluster_addresses.contains(ip)),
        })
    }
}
