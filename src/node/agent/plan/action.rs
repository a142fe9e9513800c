//! The planner's output: pod actions and events.

use super::EventMessage;
use jiff::Timestamp;
use raftsman_runtime::interface::Resize;
use std::time::Duration;

/// One step for one pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodAction {
    /// Prepare the pod's volumes.
    SetUpVolumes,
    CreateSandbox,
    /// Set up the pod's interface and IP address, and record them.
    AttachNetwork,
    /// Ensure that the container's image is present, according to its pull policy. Long-running.
    EnsureImage {
        container: String,
    },
    /// Start an instance of a container.
    Start {
        container: String,
        attempt: u32,
    },
    /// Start the `preStop` hook of a sidecar whose stop has to wait for other containers. Long-running.
    RunPreStop {
        container: String,
        attempt: u32,
        timeout: Duration,
    },
    /// Stop a container instance. Long-running.
    Stop {
        container: String,
        attempt: u32,
        /// Grace period before the container is killed.
        grace: Duration,
        /// Message for the Event.
        message: String,
        cause: StopCause,
    },
    /// Apply new resource limits to the pod and its running containers.
    Resize(Resize),
    /// Remove an old container instance.
    RemoveContainer {
        container: String,
        attempt: u32,
    },
    /// Request a grant from the leader confirming that the pod is still bound to this node.
    RequestGrant {
        /// Epoch of the node's fencing lease.
        epoch: u32,
    },
    /// Pass the leader's grant to the pod's supervisor.
    Admit {
        /// Epoch of the node's fencing lease.
        epoch: u32,
    },
    /// Release the resources of a finished pod, keeping its status.
    Release,
    /// Remove everything that belongs to the pod from this node.
    RemoveSandbox,
    /// Report to the masters that the pod has been removed.
    ReportRemoved,
    /// Emit an Event once.
    EmitEvent {
        event: PodEvent,
        /// Deduplication key.
        key: EventKey,
    },
    /// Record that the pod will never run again, and why.
    MarkTerminal {
        /// `status.reason`.
        reason: String,
        /// `status.message`.
        message: String,
    },
}

/// Why a container is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopCause {
    /// The whole pod is terminating; all its stops share one grace period.
    PodTermination,
    /// The container instance was found unhealthy.
    Unhealthy,
    /// The instance is replaced (new image, resize or pod restart). A new one follows regardless of the restart policy.
    Replaced,
}

/// Deduplication key for an Event that is emitted once: container, subject, number.
pub type EventKey = (String, String, u32);

/// An Event about a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodEvent {
    /// The container that the Event is about, if any.
    pub container: Option<String>,
    pub message: EventMessage,
}

/// The actions that are due, in order, and when to plan again if nothing happens before.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    pub actions: Vec<PodAction>,
    /// When the next action becomes due.
    pub wake_at: Option<Timestamp>,
}

impl PodAction {
    /// Describes the action for error messages.
    pub fn describe(&self) -> String {
        let on_container = |verb: &str, container: &str| format!("{verb} container {container}");
        match self {
            Self::SetUpVolumes => "setting up volumes".to_owned(),
            Self::CreateSandbox => "creating the sandbox".to_owned(),
            Self::AttachNetwork => "attaching the network".to_owned(),
            Self::EnsureImage { container } => on_container("pulling the image of", container),
            Self::Start { container, .. } => on_container("starting", container),
            Self::RunPreStop { container, .. } => on_container("running the preStop hook of", container),
            Self::Stop { container, .. } => on_container("stopping", container),
            Self::Resize(_) => "resizing the pod".to_owned(),
            Self::RemoveContainer { container, .. } => on_container("removing an old instance of", container),
            Self::RequestGrant { .. } | Self::Admit { .. } => "obtaining a fencing grant".to_owned(),
            Self::Release => "releasing pod resources".to_owned(),
            Self::RemoveSandbox => "removing the sandbox".to_owned(),
            Self::ReportRemoved | Self::EmitEvent { .. } | Self::MarkTerminal { .. } => {
                "reporting pod status".to_owned()
            }
        }
    }
}

impl Plan {
    pub(super) fn push(&mut self, action: PodAction) {
        self.actions.push(action);
    }

    pub(super) fn wake_by(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |other| other.min(at)));
    }
}
