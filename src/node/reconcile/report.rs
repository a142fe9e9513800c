//! What a worker tells the masters.

use super::worker::{Wanted, Worker};
use crate::plan::{Containers, Kind, Message, PodEvent, comes_and_goes, is_final};
use crate::stream::Outbox;
use k8s_openapi::api::core::v1::{ContainerStatus, ObjectReference, Pod, PodStatus};
use raftsman_proto::v1::{EventReport, PodGone, PodMirror, PodReport};
use std::sync::Arc;

fn text(part: &Option<String>) -> String {
    part.clone().unwrap_or_default()
}

/// Container statuses as the API serves them: `state` and `lastState` are `{}` when they are unset.
fn as_served(statuses: &Option<Vec<ContainerStatus>>) -> impl Iterator<Item = ContainerStatus> {
    statuses.iter().flatten().cloned().map(|mut status| {
        status.state.get_or_insert_default();
        status.last_state.get_or_insert_default();
        status
    })
}

/// Whether the masters' picture of the pod lacks what this status says.
fn differs(held: Option<&PodStatus>, new: &PodStatus) -> bool {
    let Some(held) = held else { return true };
    let condition = |new: &k8s_openapi::api::core::v1::PodCondition| {
        let all = held.conditions.as_deref().unwrap_or_default();
        all.iter().any(|old| old.type_ == new.type_ && old.status == new.status && old.reason == new.reason)
    };
    let reports = |kind: &str| new.conditions.iter().flatten().any(|new| new.type_ == kind);
    held.phase != new.phase
        || held.observed_generation != new.observed_generation
        || held.pod_ip != new.pod_ip
        || held.pod_ips != new.pod_ips
        || held.reason != new.reason
        || !as_served(&held.container_statuses).eq(as_served(&new.container_statuses))
        || !as_served(&held.init_container_statuses).eq(as_served(&new.init_container_statuses))
        || !as_served(&held.ephemeral_container_statuses).eq(as_served(&new.ephemeral_container_statuses))
        || !new.conditions.as_deref().unwrap_or_default().iter().all(condition)
        || held.conditions.iter().flatten().any(|old| comes_and_goes(old) && !reports(&old.type_))
}

impl Worker {
    /// Reports this status if it is news: to us, or to the masters.
    pub(super) fn tell_status(&mut self, wanted: &Wanted, status: PodStatus) {
        let metadata = &wanted.pod.metadata;
        let (namespace, name) = (text(&metadata.namespace), text(&metadata.name));
        let key = (namespace.clone(), name.clone());
        let known = {
            let world = self.shared.world.read();
            if world.has_ended_mirror(&key) && !is_final(&status) {
                // A final phase is permanent, so the mirror is deleted and the main loop creates another. The lock is held so
                // that this request cannot replace that one.
                let (namespace, name) = key;
                self.shared.outbox.mirror(PodMirror { namespace, name, ..PodMirror::default() });
                None
            } else {
                world.known_as(&key, &self.uid)
            }
        };
        let Some(uid) = known else {
            // A static pod is reported on once the masters have its mirror.
            self.memory.status = Some(status);
            return;
        };
        let fresh = self.memory.status.as_ref() != Some(&status);
        let differs = differs(wanted.pod.status.as_ref(), &status);
        let due = match fresh {
            true => differs || self.shared.outbox.is_pending(&uid),
            // A node that was cut off finds its pods marked: what it says is said again.
            false => differs && self.told_at(&uid, &wanted.pod),
        };
        if !due {
            self.memory.status = Some(status);
            return;
        }
        match serde_json::to_vec(&status) {
            Ok(json) => {
                self.shared.outbox.report(PodReport { namespace, name, uid, status: json.into(), sequence: 0 });
                self.memory.status = Some(status);
            }
            Err(error) => {
                tracing::error!(namespace, name, %error, "a pod's status cannot be written")
            }
        }
    }

    /// The masters' object is newer than our last word about it.
    fn told_at(&mut self, uid: &str, pod: &Pod) -> bool {
        if self.shared.outbox.is_pending(uid) {
            return false;
        }
        let revision = pod.metadata.resource_version.clone().unwrap_or_default();
        std::mem::replace(&mut self.memory.told, revision.clone()) != revision
    }

    /// Nothing of the pod is left.
    pub(super) fn tell_gone(&self, pod: &Pod) {
        let metadata = &pod.metadata;
        let (namespace, name, uid) = (text(&metadata.namespace), text(&metadata.name), text(&metadata.uid));
        self.shared.outbox.gone(PodGone { namespace, name, uid, sequence: 0 });
    }

    /// An Event about the pod or one of its containers.
    pub(super) fn tell_event(&self, pod: &Pod, container: Option<&str>, message: Message) {
        self.tell(pod, PodEvent { container: container.map(str::to_owned), message });
    }

    pub(super) fn tell(&self, pod: &Pod, event: PodEvent) {
        tell(&self.shared.outbox, pod, event);
    }

    /// For tasks that outlive a step of the worker.
    pub(super) fn teller(&self) -> impl Fn(&Pod, Option<&str>, Message) + Send + Sync + use<> {
        let outbox = Arc::clone(&self.shared.outbox);
        move |pod, container, message| tell(&outbox, pod, PodEvent { container: container.map(str::to_owned), message })
    }
}

fn tell(outbox: &Outbox, pod: &Pod, event: PodEvent) {
    let path = event.container.as_ref().map(|name| {
        let list = match Containers::find(pod, name) {
            Some((Kind::Init | Kind::Sidecar, _)) => "initContainers",
            Some((Kind::Ephemeral, _)) => "ephemeralContainers",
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
        Err(error) => tracing::error!(%error, "an Event cannot be written"),
    }
}
