//! Why a device cannot be prepared or released. The texts become Event messages, so each one quotes its source.

use raftsman_util::panic_guard::Panicked;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Status, transport};

/// An operation on a pod's devices, or on one of the node's device sockets, failed.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    #[error(transparent)]
    Claim(#[from] ClaimError),
    #[error(transparent)]
    Plugin(#[from] PluginError),
    #[error(transparent)]
    Edit(#[from] EditError),
    #[error("too few healthy devices are free: requested {requested}, available {available}")]
    TooFewDevices { requested: usize, available: usize },
    #[error("the pod has terminated")]
    PodTerminated,

    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    #[error(transparent)]
    UnreadableCheckpoint(#[from] UnreadableCheckpoint),
    #[error("{path}: {source}")]
    CheckpointPanicked { path: PathBuf, source: Panicked },
    #[error("{socket}: another process serves this socket; stop it or set another kubeletDir")]
    SocketInUse { socket: PathBuf },
    #[error("{socket}: {source}")]
    Serve { socket: PathBuf, source: transport::Error },
    #[error(transparent)]
    Panicked(#[from] Panicked),

    #[error("device plugin for {resource}: {source}")]
    Resource { resource: String, source: Box<Self> },
    #[error("CDI device {id} of {spec}: {source}")]
    CdiDevice { id: String, spec: PathBuf, source: Box<Self> },
}

impl DeviceError {
    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        Self::Io { path: path.to_owned(), source }
    }
}

/// The pod cannot use one of its ResourceClaims yet.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    #[error("pod \"{namespace}/{pod}\": ResourceClaim not created yet")]
    NotCreated { namespace: String, pod: String },
    #[error("fetch ResourceClaim {claim}: not found")]
    NotFound { claim: String },
    #[error("pod {pod} ({pod_uid}) is not allowed to use ResourceClaim {claim} ({claim_uid})")]
    NotReserved { pod: String, pod_uid: String, claim: String, claim_uid: String },
    #[error("ResourceClaim {claim}: its devices are not yet unprepared for {other_namespace}/{other_claim}")]
    DevicesInUse { claim: String, other_namespace: String, other_claim: String },
}

/// A DRA driver or a device plugin cannot be registered or called.
#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    #[error("DRA driver {driver} is not registered")]
    DriverNotRegistered { driver: String },
    #[error("not registered; check its pod on this node")]
    ResourceNotRegistered,

    #[error(
        "driver {driver:?} serves {versions:?}: this node needs {} or {}",
        crate::plugin::V1,
        crate::plugin::V1BETA1
    )]
    DriverVersions { driver: String, versions: Vec<String> },
    #[error("the plugin serves {versions:?}: this node needs {required}")]
    PluginVersions { versions: Vec<String>, required: &'static str },
    #[error("resource name {resource:?} is not DOMAIN/NAME outside kubernetes.io")]
    InvalidResourceName { resource: String },
    #[error("endpoint {endpoint:?} is not the name of a socket in {dir}")]
    InvalidEndpoint { endpoint: PathBuf, dir: PathBuf },
    #[error("{socket}: {source}")]
    InvalidSocket { socket: PathBuf, source: transport::Error },
    #[error("{socket}: cannot connect to the plugin: {source}")]
    Connect { socket: PathBuf, source: transport::Error },

    #[error("{call}: rpc error: code = {:?} desc = {}", .source.code(), .source.message())]
    Call { call: &'static str, source: Box<Status> },
    #[error("{call}: the driver did not respond within {limit:?}")]
    CallTimeout { call: &'static str, limit: Duration },
    /// `message` is from the driver's response.
    #[error("{call} failed for ResourceClaim {claim}: {message}")]
    ClaimFailed { call: &'static str, claim: String, message: String },
    #[error("{call} skipped ResourceClaim {claim}")]
    ClaimSkipped { call: &'static str, claim: String },
    #[error("Allocate: the response lists no container")]
    EmptyAllocation,
}

/// What a CDI spec or a device plugin asks for cannot be added to a container.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    #[error(
        "CDI device injection failed: unresolvable CDI devices {id}{}",
        .unreadable.iter().map(|spec| format!("; {spec}")).collect::<String>()
    )]
    UnknownDevice { id: String, unreadable: Vec<UnreadableSpec> },
    #[error("CDI device injection failed: device {id} is defined in both {first} and {second}")]
    AmbiguousDevice { id: String, first: PathBuf, second: PathBuf },

    #[error("env {variable:?} is not NAME=VALUE")]
    InvalidVariable { variable: String },
    #[error("hookName {name:?} is not an OCI hook")]
    UnknownHook { name: String },
    #[error("{path}: hook path must be absolute")]
    RelativeHookPath { path: PathBuf },
    #[error("mounts of type {kind:?} are not supported by this node")]
    UnsupportedMount { kind: String },
    #[error("{path}: container path must be absolute")]
    RelativeContainerPath { path: PathBuf },
    #[error("{path}: not a device node")]
    NotDeviceNode { path: PathBuf },
    #[error("{path}: cannot create it: {source}")]
    CreateNode { path: PathBuf, source: io::Error },
}

/// A CDI spec file that cannot be read or parsed.
#[derive(Debug, thiserror::Error)]
#[error("{path} cannot be read: {source}")]
pub struct UnreadableSpec {
    pub path: PathBuf,
    /// An I/O, JSON or YAML error.
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

/// The checkpoint of the device plugins cannot be loaded. Every later allocation fails with a clone of this error.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "{path}: cannot read which devices are in use: {source}; delete this node's pods that have devices, remove the \
     file and restart the agent"
)]
pub struct UnreadableCheckpoint {
    pub path: PathBuf,
    pub source: Arc<io::Error>,
}
