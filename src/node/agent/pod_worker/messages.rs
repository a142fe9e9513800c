//! What the main loop and the worker's background tasks send to a pod worker.

use super::images::{ImageError, PulledImage};
use super::volumes::{StorageFinding, VolumePaths};
use crate::plan::{ResizeState, Termination};
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_volumes::VolumeError;
use std::sync::Arc;

/// The desired state of a pod, as sent to its worker.
#[derive(Debug, Clone)]
pub struct DesiredPod {
    pub pod: Arc<Pod>,
    /// The pod no longer exists on the masters.
    pub orphan: bool,
    /// The pod may be outdated: the agent has not synced with a master since it started. Never set for a static pod.
    pub unsynced: bool,
    /// The state of an in-place resize.
    pub resizing: ResizeState,
}

/// Events that wake a worker, in addition to changes of its desired state.
#[derive(Debug)]
pub enum WorkerEvent {
    /// The runtime reported a change.
    Runtime,
    /// The leader granted the request with this text.
    Grant(String),
    /// A ConfigMap or Secret in the pod's namespace changed.
    ContentChanged,
    /// An image lookup or pull has finished.
    Image { container: String, image: String, result: Box<Result<PulledImage, ImageError>> },
    /// Volume setup has finished or failed.
    Volumes(Result<VolumePaths, VolumeError>),
    /// A disk usage measurement has finished.
    StorageMeasured(StorageFinding),
    /// The node terminates the pod.
    Terminate(Termination),
    /// A `postStart` hook has finished.
    PostStartFinished {
        container: String,
        attempt: u32,
        /// If false, this attempt must be killed.
        succeeded: bool,
    },
    /// A container stop has finished.
    Stopped { container: String, attempt: u32, error: Option<String> },
}
