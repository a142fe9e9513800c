//! In-memory state of a pod worker between plans. It is lost when the agent restarts; anything that must survive is
//! kept by the runtime.

use super::{BackoffKey, Rejection, ResizeState};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PodStatus;
use raftsman_node_objects::time::{retry_delay, saturating_add};
use raftsman_runtime::interface::ResolvedImage;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A failed attempt and the time of the next one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retry {
    /// Consecutive failures.
    pub failures: u32,
    pub failed_at: Timestamp,
    /// Earliest time of the next attempt.
    pub at: Timestamp,
    /// CamelCase reason, as in a container's Waiting state.
    pub reason: String,
    pub message: String,
}

impl Retry {
    /// Records another failure, with the default backoff.
    pub fn next(last: Option<&Self>, now: Timestamp, reason: &str, message: String) -> Self {
        Self::next_with_delay(last, now, reason, message, retry_delay)
    }

    /// Records another failure, with the given backoff.
    pub fn next_with_delay(
        last: Option<&Self>,
        now: Timestamp,
        reason: &str,
        message: String,
        delay: impl Fn(u32) -> Duration,
    ) -> Self {
        let failures = last.map_or(0, |last| last.failures).saturating_add(1);
        Self { failures, failed_at: now, at: saturating_add(now, delay(failures)), reason: reason.to_owned(), message }
    }
}

/// State of the image for a container's next instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImageState {
    /// Being resolved or pulled.
    InProgress,
    Present(ResolvedImage),
    Failed(Retry),
}

/// State of the pod's volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum VolumeState {
    /// Setup has not started.
    #[default]
    Absent,
    /// Being set up. An unresponsive storage server can block this indefinitely.
    InProgress {
        since: Timestamp,
        /// The previous failure, if any.
        last: Option<Retry>,
    },
    Ready,
    /// Setup of at least one volume failed.
    Failed(Retry),
}

/// A container instance that failed to start and that the runtime has no record of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedStart {
    pub attempt: u32,
    pub at: Timestamp,
    pub message: String,
}

/// A container stop in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingStop {
    pub attempt: u32,
    /// End of the grace period, when the container is killed.
    pub kill_at: Timestamp,
}

/// Worker state for one container. Instances are identified by their attempt number.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ContainerWorkerState {
    /// Consecutive short runs before the newest instance. Like the kubelet's backoff it is kept only in memory, so it
    /// starts at 0 after an agent restart or a reboot, whatever the restart count.
    pub crash_streak: u32,
    /// The image and resources with which the newest instance started, if this agent process started it.
    pub backoff_key: Option<BackoffKey>,
    /// The next instance cannot be created (missing configuration, busy kernel). This does not count as an attempt.
    pub create_error: Option<Retry>,
    /// Instances that failed before their process started.
    pub failed_starts: Vec<FailedStart>,
    /// An instance to stop after a failed probe or `postStart` hook: attempt, Event message and grace period.
    pub unhealthy: Option<(u32, String, Option<Duration>)>,
    pub stop: Option<PendingStop>,
    /// The instance whose `preStop` hook has been started.
    pub pre_stop_started: Option<u32>,
    /// The instance that was stopped in order to be replaced, such as after an image change.
    pub replaced: Option<u32>,
    /// The instance that was stopped because its liveness or startup probe failed.
    pub stopped_by_probe: Option<u32>,
    /// The most recently requested image.
    pub image: String,
    /// The instance whose `postStart` hook has not succeeded yet.
    pub pending_post_start: Option<u32>,
    /// The instance whose startup probe has succeeded.
    pub started: Option<u32>,
    /// The latest readiness probe result: attempt, and whether it is ready.
    pub ready: Option<(u32, bool)>,
    /// Image name by attempt.
    pub images: BTreeMap<u32, String>,
}

/// A pod termination initiated by the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Termination {
    /// `status.reason`.
    pub reason: &'static str,
    /// `status.message`.
    pub message: String,
    /// Upper bound on the containers' grace period.
    pub grace: Duration,
    /// Whether to set `DisruptionTarget`: the pod itself is not at fault.
    pub is_disruption: bool,
    /// Whether the pod fails. If not, only its containers stop, until the next agent process starts them again.
    pub is_final: bool,
}

/// Worker state for one pod.
#[derive(Debug, Clone, Default)]
pub struct PodWorkerState {
    /// When the agent first saw the pod.
    pub first_seen: Timestamp,
    /// Image for the next instance, by container name.
    pub images: BTreeMap<String, ImageState>,
    /// Earlier failures of the pulls that are being retried.
    pub pull_errors: BTreeMap<String, Retry>,
    pub containers: BTreeMap<String, ContainerWorkerState>,
    pub volumes: VolumeState,
    /// Whether the last volume setup was refused because data is gone; `None` until one has finished.
    pub has_lost_volume: Option<bool>,
    /// Failure to create the sandbox.
    pub sandbox_error: Option<Retry>,
    /// Whether this agent process has attached the pod's network.
    pub attached: bool,
    /// Failure to attach the network.
    pub network_error: Option<Retry>,
    /// When termination of the whole pod began.
    pub terminating_since: Option<Timestamp>,
    /// Failure to release a finished pod's resources.
    pub release_error: Option<Retry>,
    /// Failure to remove the sandbox.
    pub removal_error: Option<Retry>,
    /// The pod is fully removed and the masters have been notified.
    pub removal_reported: bool,
    /// The fencing grant that was requested: its epoch and the text of the request.
    pub grant_request: Option<(u32, String)>,
    /// The epoch for which the leader has issued a grant.
    pub granted_epoch: Option<u32>,
    /// Failure to pass the grant to the supervisor.
    pub grant_error: Option<Retry>,
    pub resizing: ResizeState,
    /// Failure to apply new resource limits.
    pub resize_error: Option<Retry>,
    /// Set if node admission rejected the pod.
    pub rejected: Option<Rejection>,
    /// Reason and message, once the pod will never run again.
    pub terminal: Option<(String, String)>,
    /// Set if the node is terminating the pod.
    pub termination: Option<Termination>,
    /// Events already emitted: (container, reason, attempt).
    pub emitted_events: BTreeSet<(String, String, u32)>,
    /// The pod's revision at which its status was last resent.
    pub resent_revision: String,
    /// The most recently computed status.
    pub status: Option<PodStatus>,
}

impl PodWorkerState {
    pub fn new(now: Timestamp) -> Self {
        Self { first_seen: now, ..Self::default() }
    }

    pub fn container(&self, name: &str) -> Option<&ContainerWorkerState> {
        self.containers.get(name)
    }

    pub fn container_mut(&mut self, name: &str) -> &mut ContainerWorkerState {
        self.containers.entry(name.to_owned()).or_default()
    }

    pub fn was_emitted(&self, container: &str, reason: &str, attempt: u32) -> bool {
        self.emitted_events.contains(&(container.to_owned(), reason.to_owned(), attempt))
    }
}
