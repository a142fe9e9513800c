//! The admission checks that depend only on the node, not on its other pods.

use super::admission::is_finished;
use crate::eviction::pressure_rejection;
use crate::plan::Rejection;
use crate::spec::{needs_app_armor, unlisted_sysctl};
use crate::tenant;
use k8s_openapi::api::core::v1::Pod;
use raftsman_config::HostConfig;
use raftsman_node_host::pressure::{PressureConditions, pid_capacity};
use std::sync::Arc;
use tokio::sync::watch;

pub struct NodeAdmission {
    pub config: Arc<HostConfig>,
    pub has_app_armor: bool,
    pub pressure: watch::Receiver<PressureConditions>,
    pub shutting_down: watch::Receiver<bool>,
}

impl NodeAdmission {
    /// Checks the pod against the node's features, settings and conditions.
    pub(super) fn check(&self, pod: &Pod) -> Result<(), Rejection> {
        if *self.shutting_down.borrow() {
            let message = "Pod was rejected as the node is shutting down.".to_owned();
            return Err(Rejection { reason: "NodeShutdown".to_owned(), message });
        }
        if is_finished(pod) {
            return Ok(());
        }

        if let Some(rejection) = needs_app_armor(pod).filter(|_| !self.has_app_armor) {
            return Err(rejection);
        }
        if let Some(rejection) = unlisted_sysctl(pod, &self.config.kubelet) {
            return Err(rejection);
        }

        let conditions: Vec<_> = self.pressure.borrow().keys().copied().collect();
        pressure_rejection(pod, &conditions).map_or(Ok(()), Err)
    }

    /// Checks that the node has PIDs for one more pod of a tenant that runs `other_pods` here.
    pub(super) fn check_tenant_pids(&self, other_pods: u64) -> Result<(), Rejection> {
        let pod_limit = self.config.pod_pids_limit.unwrap_or_else(|| tenant::default_pod_pids(pid_capacity()));

        tenant::check_pids(other_pods, pod_limit, pid_capacity().unwrap_or(u64::MAX))
    }
}
