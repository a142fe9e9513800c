//! What the downward API exposes of the node and the pod.

use super::WorkerContext;
use crate::node_status::allocatable;
use crate::plan::Allocation;
use k8s_openapi::api::core::v1::Pod;
use raftsman_config::HostConfig;
use raftsman_node_host::MachineInfo;
use raftsman_node_objects::pod::DownwardInfo;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The node's values for the downward API.
pub struct DownwardSource {
    config: Arc<HostConfig>,
    machine: Arc<MachineInfo>,
}

impl DownwardSource {
    pub fn new(context: &WorkerContext) -> Self {
        Self { config: Arc::clone(&context.config), machine: Arc::clone(&context.machine) }
    }

    /// Returns the downward API values for a pod with these IPs.
    pub fn info(&self, pod_ips: &[IpAddr]) -> DownwardInfo {
        DownwardInfo {
            host_ips: self.config.addresses(),
            pod_ips: pod_ips.to_vec(),
            memory: self.machine.memory,
            allocatable: allocatable(&self.machine, &self.config.kubelet),
        }
    }
}

/// The mutable pod fields that downward API files expose.
#[derive(Debug, Default, PartialEq)]
pub struct DownwardSnapshot {
    labels: Option<BTreeMap<String, String>>,
    annotations: Option<BTreeMap<String, String>>,
    resources: Allocation,
}

impl DownwardSnapshot {
    pub fn from_pod(pod: &Pod) -> Self {
        let labels = pod.metadata.labels.clone();
        let annotations = pod.metadata.annotations.clone();
        Self { labels, annotations, resources: Allocation::from_spec(pod) }
    }
}
