//! Reports pod status and Events from a pod worker to the masters.

use super::status_sender::is_preliminary;
use super::worker::{DesiredPod, Worker};
use crate::plan::{EventMessage, PodEvent, is_resize_condition};
use crate::stream::Outbox;
use k8s_openapi::api::core::v1::{ContainerStatus, ObjectReference, Pod, PodStatus};
use raftsman_node_objects::pod::{ContainerKind, Containers, is_terminal};
use raftsman_proto::v1::{EventReport, PodGone, PodMirror, PodReport};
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

impl Worker {
    /// Reports the status if it differs from the last one computed or from the stored one.
    pub(super) fn report_status(&mut self, desired: &DesiredPod, status: PodStatus) {
        let previous = self.state.status.as_ref();
        let first_seen = self.state.first_seen;
        self.context.metrics.record_status(&desired.pod, previous, &status, first_seen);

        let metadata = &desired.pod.metadata;
        let namespace = or_empty(&metadata.namespace);
        let name = or_empty(&metadata.name);
        let key = (namespace.clone(), name.clone());
        let api_uid = {
            let cache = self.context.cache.read();
            if cache.has_terminated_mirror(&key) && !is_terminal(&status) {
                // A final phase is permanent, so the mirror is deleted and the main loop creates another. The lock is held so
                // that this request cannot replace that one.
                let (namespace, name) = key;
                self.context.outbox.mirror(PodMirror { namespace, name, ..PodMirror::default() });
                None
            } else {
                cache.api_uid(&key, &self.uid)
            }
        };

        let Some(uid) = api_uid else {
            // A static pod is reported on once the masters have its mirror.
            self.state.status = Some(status);
            return;
        };

        let changed = self.state.status.as_ref() != Some(&status);
        let differs = differs(desired.pod.status.as_ref(), &status);
        let due = match changed {
            true => differs || self.status_sender.is_pending(&uid),
            // The masters mark the pods of a partitioned node, so an unchanged status may have to be resent.
            false => differs && self.should_resend(&uid, &desired.pod),
        };
        if !due {
            self.state.status = Some(status);
            return;
        }

        match serde_json::to_vec(&status) {
            Ok(json) => {
                // A static pod's mirror has a UID of its own, and may be replaced while a report is held.
                let may_wait = uid == self.uid && is_preliminary(&desired.pod, &status);
                let report = PodReport { namespace, name, uid, status: json.into(), sequence: 0 };
                match may_wait {
                    true => self.status_sender.send_soon(report),
                    false => self.status_sender.send(report),
                }
                self.state.status = Some(status);
            }
            Err(error) => tracing::error!(%error, "failed to serialize pod status"),
        }
    }

    /// Whether the stored pod has a new revision since the last resend, and no report is pending.
    fn should_resend(&mut self, uid: &str, pod: &Pod) -> bool {
        if self.status_sender.is_pending(uid) {
            return false;
        }
        let revision = pod.metadata.resource_version.clone().unwrap_or_default();
        std::mem::replace(&mut self.state.resent_revision, revision.clone()) != revision
    }

    /// Reports that the pod is fully removed.
    pub(super) fn report_removed(&self, pod: &Pod) {
        let metadata = &pod.metadata;
        let namespace = or_empty(&metadata.namespace);
        let name = or_empty(&metadata.name);
        let uid = or_empty(&metadata.uid);
        self.context.outbox.gone(PodGone { namespace, name, uid, sequence: 0 });
    }

    /// Emits an Event about the pod or one of its containers.
    pub(super) fn emit_event(&self, pod: &Pod, container: Option<&str>, message: EventMessage) {
        self.emit(pod, PodEvent { container: container.map(str::to_owned), message });
    }

    pub(super) fn emit(&self, pod: &Pod, event: PodEvent) {
        queue_event(&self.context.outbox, pod, event);
    }

    /// An event emitter for background tasks.
    pub(super) fn event_emitter(&self) -> impl Fn(&Pod, Option<&str>, EventMessage) + Send + Sync + use<> {
        let outbox = Arc::clone(&self.context.outbox);
        move |pod, container, message| {
            queue_event(&outbox, pod, PodEvent { container: container.map(str::to_owned), message })
        }
    }
}

fn queue_event(outbox: &Outbox, pod: &Pod, event: PodEvent) {
    let path = event.container.as_ref().map(|name| {
        let list = match Containers::find(pod, name) {
            Some((ContainerKind::Init | ContainerKind::Sidecar, _)) => "initContainers",
            Some((ContainerKind::Ephemeral, _)) => "ephemeralContainers",
            _ => "containers",
        };
        format!("spec.{list}{{{name}}}")
    });

    let regarding = ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Pod".to_owned()),
        namespace: pod.metadata.namespace.clone(),
        name: pod.metadata.name.clone(),
        uid: pod.metadata.uid.clone(),
        resource_version: pod.metadata.resource_version.clone(),
        field_path: path,
    };

    match serde_json::to_vec(&regarding) {
        Ok(regarding) => outbox.event(EventReport {
            regarding: regarding.into(),
            r#type: if event.message.warning { "Warning" } else { "Normal" }.to_owned(),
            reason: event.message.reason.into_owned(),
            message: event.message.text,
        }),
        Err(error) => tracing::error!(%error, "failed to serialize Event"),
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
