//! Reports a pod's status to the masters.
//!
//! Mirrors Kubernetes' pkg/kubelet/status/status_manager.go.

use super::handle::PodHandle;
use super::status_sender::{StatusSender, is_preliminary};
use super::{DesiredPod, WorkerContext};
use crate::plan::{PodWorkerState, is_resize_condition, sandbox_removed_key};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodStatus};
use parking_lot::RwLock;
use raftsman_node_monitoring::metrics::OperationMetrics;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::is_terminal;
use raftsman_proto::v1::{PodGone, PodMirror, PodReport};
use raftsman_runtime::interface::PodStatus as ObservedPod;
use std::sync::Arc;

fn or_empty(field: &Option<String>) -> String {
    field.clone().unwrap_or_default()
}

/// Container statuses as the API serves them: `state` and `lastState` are `{}` when they are unset.
fn as_served(statuses: &Option<Vec<ContainerStatus>>) -> impl Iterator<Item = ContainerStatus> {
    statuses.iter().flatten().cloned().map(|mut status| {
        status.state.get_or_insert_default();
        status.last_state.get_or_insert_default();
        status
    })
}

/// Whether the stored status differs from the new one in anything that the agent owns.
fn differs(stored: Option<&PodStatus>, new: &PodStatus) -> bool {
    let Some(stored) = stored else { return true };
    let condition = |new: &k8s_openapi::api::core::v1::PodCondition| {
        let all = stored.conditions.as_deref().unwrap_or_default();
        let old = all.iter().find(|old| old.type_ == new.type_);
        old.is_some_and(|old| old.status == new.status && old.reason == new.reason && old.message == new.message)
    };
    let reports = |kind: &str| new.conditions.iter().flatten().any(|new| new.type_ == kind);

    stored.phase != new.phase
        || stored.observed_generation != new.observed_generation
        || stored.pod_ip != new.pod_ip
        || stored.pod_ips != new.pod_ips
        || stored.reason != new.reason
        || !as_served(&stored.container_statuses).eq(as_served(&new.container_statuses))
        || !as_served(&stored.init_container_statuses).eq(as_served(&new.init_container_statuses))
        || !as_served(&stored.ephemeral_container_statuses).eq(as_served(&new.ephemeral_container_statuses))
        || !new.conditions.as_deref().unwrap_or_default().iter().all(condition)
        || stored.conditions.iter().flatten().any(|old| is_resize_condition(old) && !reports(&old.type_))
}

/// Decides which of the statuses that the worker computes are sent.
pub struct StatusReporter {
    handle: Arc<PodHandle>,
    cache: Arc<RwLock<ObjectCache>>,
    metrics: Arc<OperationMetrics>,

    sender: StatusSender,
}

impl StatusReporter {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>) -> Self {
        Self {
            handle: Arc::clone(handle),
            cache: Arc::clone(&context.cache),
            metrics: Arc::clone(&context.metrics),
            sender: StatusSender::new(Arc::clone(&context.outbox)),
        }
    }

    /// Whether the pod's status is still reported. Once the sandbox is removed, the last reported status is final.
    pub fn is_reporting(state: &PodWorkerState, desired: &DesiredPod, observed: Option<&ObservedPod>) -> bool {
        let is_removed = || observed.is_none() && state.emitted_events.contains(&sandbox_removed_key());
        !desired.orphan && !is_removed()
    }

    /// Reports the status if it differs from the last one computed or from the stored one.
    pub fn report(&mut self, state: &mut PodWorkerState, desired: &DesiredPod, status: PodStatus) {
        let previous = state.status.as_ref();
        let first_seen = state.first_seen;
        self.metrics.record_status(&desired.pod, previous, &status, first_seen);

        let metadata = &desired.pod.metadata;
        let namespace = or_empty(&metadata.namespace);
        let name = or_empty(&metadata.name);
        let key = (namespace.clone(), name.clone());
        let api_uid = {
            let cache = self.cache.read();
            if cache.has_terminated_mirror(&key) && !is_terminal(&status) {
                // A final phase is permanent, so the mirror is deleted and the main loop creates another. The lock is held so
                // that this request cannot replace that one.
                let (namespace, name) = key;
                self.handle.outbox.mirror(PodMirror { namespace, name, ..PodMirror::default() });
                None
            } else {
                cache.api_uid(&key, &self.handle.uid)
            }
        };

        let Some(uid) = api_uid else {
            // A static pod is reported on once the masters have its mirror.
            state.status = Some(status);
            return;
        };

        let changed = state.status.as_ref() != Some(&status);
        let differs = differs(desired.pod.status.as_ref(), &status);
        let due = match changed {
            true => differs || self.sender.is_pending(&uid),
            // The masters mark the pods of a partitioned node, so an unchanged status may have to be resent.
            false => differs && self.should_resend(state, &uid, &desired.pod),
        };
        if !due {
            state.status = Some(status);
            return;
        }

        match serde_json::to_vec(&status) {
            Ok(json) => {
                // A static pod's mirror has a UID of its own, and may be replaced while a report is held.
                let may_wait = uid == self.handle.uid && is_preliminary(&desired.pod, &status);
                let report = PodReport { namespace, name, uid, status: json.into(), sequence: 0 };
                match may_wait {
                    true => self.sender.send_soon(report),
                    false => self.sender.send(report),
                }
                state.status = Some(status);
            }
            Err(error) => tracing::error!(%error, "failed to serialize pod status"),
        }
    }

    /// Whether the stored pod has a new revision since the last resend, and no report is pending.
    fn should_resend(&self, state: &mut PodWorkerState, uid: &str, pod: &Pod) -> bool {
        if self.sender.is_pending(uid) {
            return false;
        }
        let revision = pod.metadata.resource_version.clone().unwrap_or_default();
        std::mem::replace(&mut state.resent_revision, revision.clone()) != revision
    }

    /// Reports that the pod is fully removed.
    pub fn report_removed(&self, pod: &Pod) {
        let metadata = &pod.metadata;
        let namespace = or_empty(&metadata.namespace);
        let name = or_empty(&metadata.name);
        let uid = or_empty(&metadata.uid);
        self.handle.outbox.gone(PodGone { namespace, name, uid, sequence: 0 });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_condition_message_is_reported() {
        let status = |message: &str| -> PodStatus {
            let condition = serde_json::json!({"type": "Ready", "status": "False", "message": message});
            serde_json::from_value(serde_json::json!({"conditions": [condition]})).unwrap()
        };

        assert!(!differs(Some(&status("one gate")), &status("one gate")));
        assert!(differs(Some(&status("two gates")), &status("one gate")));
    }
}
