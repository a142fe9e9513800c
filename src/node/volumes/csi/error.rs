//! Failures of CSI drivers, and of the fencing of their volumes.

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tonic::Status;

/// A driver cannot be registered or called.
#[derive(Debug, thiserror::Error)]
pub enum CsiError {
    #[error("driver name {driver} not found in the list of registered CSI drivers")]
    NotRegistered { driver: String },
    #[error("{socket}: {source}")]
    InvalidSocket { socket: PathBuf, source: tonic::transport::Error },
    #[error("rpc error: code = {:?} desc = {}", .0.code(), .0.message())]
    Call(#[source] Box<Status>),
    #[error("the driver did not respond within {limit:?}")]
    CallTimeout { limit: Duration },

    #[error("{}", .0.message())]
    Registrar(#[source] Box<Status>),
    #[error("the plugin did not respond within {limit:?}")]
    RegistrarTimeout { limit: Duration },
    #[error("plugins of type {plugin_type:?} are not supported by this node")]
    UnsupportedPlugin { plugin_type: String },
    #[error("driver {driver:?} supports CSI versions {versions:?}, but this node requires version 1")]
    UnsupportedVersions { driver: String, versions: Vec<String> },
    #[error("driver {driver} returned an empty node ID")]
    EmptyNodeId { driver: String },
    /// The [`PluginHandler`](super::PluginHandler) rejected a plugin of another type.
    #[error(transparent)]
    Handler(Box<dyn Error + Send + Sync>),

    #[error(
        "cannot read the volume record {path}: {source}; make it readable, or else delete its pod, reboot the node and \
         delete the file"
    )]
    UnreadableRecord { path: PathBuf, source: io::Error },
    #[error("the volume is not mounted")]
    NotMounted,
    #[error("a refresh mounts no volume")]
    MountDuringRefresh,
    #[error("no expansion is pending")]
    NoExpansionPending,
}

/// A volume cannot be fenced, or its fencing forbids its use.
#[derive(Debug, thiserror::Error)]
pub enum FencingError {
    #[error("the volume may have moved to another node; waiting for a leader's fencing grant")]
    NotGranted,
    #[error("the masters have not confirmed the node's report on fenced volumes")]
    ReportUnconfirmed,
    #[error("the node's fencing lease has expired")]
    LeaseExpired,
    #[error("the volume is not fenced under the node's current lease")]
    NotUnderCurrentLease,
    #[error("the volume's file system does not respond")]
    Unresponsive,
    #[error("the file system of volume {volume:?} has been shut down")]
    ShutDown { volume: String },
    #[error(
        "the file system was shut down when the node's fencing lease expired; the pods that used it must end first"
    )]
    ShutDownInUse,
}
