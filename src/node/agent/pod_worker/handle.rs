//! What all components of a pod worker share: the pod's identity, its Events, and the worker's queue.

use super::termination_record::TerminationRecord;
use super::{DesiredPod, WorkerEvent};
use crate::plan::{EventMessage, PodEvent, PodWorkerState, Termination};
use crate::stream::Outbox;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use raftsman_node_objects::pod::{ContainerKind, Containers, is_static, is_terminal};
use raftsman_proto::v1::EventReport;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

pub struct PodHandle {
    pub uid: String,
    pub desired: watch::Receiver<DesiredPod>,
    /// Delivers the results of background tasks to the worker.
    pub waker: mpsc::Sender<WorkerEvent>,
    /// Reports to send to the masters.
    pub outbox: Arc<Outbox>,
    pub termination_record: TerminationRecord,
}

impl PodHandle {
    /// The latest version of the pod, which may be newer than that of the current step.
    pub fn current_pod(&self) -> Arc<Pod> {
        Arc::clone(&self.desired.borrow().pod)
    }

    /// Emits an Event about the pod or one of its containers.
    pub fn emit_event(&self, pod: &Pod, container: Option<&str>, message: EventMessage) {
        self.emit(pod, PodEvent { container: container.map(str::to_owned), message });
    }

    pub fn emit(&self, pod: &Pod, event: PodEvent) {
        queue_event(&self.outbox, pod, event);
    }

    /// An event emitter for background tasks.
    pub fn event_emitter(&self) -> impl Fn(&Pod, Option<&str>, EventMessage) + Send + Sync + use<> {
        let outbox = Arc::clone(&self.outbox);
        move |pod, container, message| {
            queue_event(&outbox, pod, PodEvent { container: container.map(str::to_owned), message })
        }
    }

    /// Terminates the pod on the node's initiative.
    pub fn terminate(&self, state: &mut PodWorkerState, termination: Termination) {
        // A pod that has finished keeps its result, even if no master has stored it yet.
        if state.terminal.is_some() || state.status.as_ref().is_some_and(is_terminal) {
            return;
        }

        let pod = self.current_pod();
        self.emit_event(&pod, None, EventMessage::terminated(termination.reason, termination.message.clone()));

        // A pod that always restarts has no result to misreport, and is better off running again.
        let policy = pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
        if termination.is_final && matches!(policy, Some("Never" | "OnFailure")) && !is_static(&pod) {
            self.termination_record.save(&termination);
        }

        apply_termination(state, termination);
    }

    /// Continues a termination that an earlier agent process began.
    pub fn resume_termination(&self, state: &mut PodWorkerState) {
        if let Some(termination) = self.termination_record.load() {
            apply_termination(state, termination);
        }
    }
}

fn apply_termination(state: &mut PodWorkerState, termination: Termination) {
    state.terminal = termination.is_final.then(|| (termination.reason.to_owned(), termination.message.clone()));
    state.termination = Some(termination);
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
