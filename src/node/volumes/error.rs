//! Why a volume cannot be set up, refreshed or removed.
//!
//! The texts become the messages of Events such as `FailedMount`, so each one quotes its source.

use crate::content::TENANT_POD_BYTES;
use crate::csi::{CsiError, FencingError};
use crate::git_repo::GitError;
use crate::local_path::DirectoryError;
use crate::nfs::NfsError;
use nix::errno::Errno;
use raftsman_api::faults::DISK_ANNOTATION;
use raftsman_api::taints::OUT_OF_SERVICE;
use raftsman_node_objects::pod::{DownwardError, ExpansionTooLong};
use raftsman_runtime::interface::RuntimeError;
use raftsman_util::panic_guard::Panicked;
use std::io;
use std::path::{Path, PathBuf};
use tokio::runtime::TryCurrentError;
use tokio::task::JoinError;

/// An operation on a volume failed.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error(transparent)]
    Missing(#[from] MissingObject),
    #[error(transparent)]
    Invalid(#[from] InvalidVolume),
    #[error(transparent)]
    NotReady(#[from] NotReady),
    #[error(transparent)]
    Host(#[from] HostError),

    #[error(transparent)]
    Csi(#[from] CsiError),
    #[error(transparent)]
    Fencing(#[from] FencingError),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Replicated(#[from] raftsman_node_replicated::MountError),
    #[error(transparent)]
    Git(#[from] GitError),
    #[error(transparent)]
    Nfs(#[from] NfsError),
    /// The container runtime failed to provide an image volume, or to fence a volume.
    #[error(transparent)]
    Runtime(#[from] RuntimeError),

    #[error(transparent)]
    Panicked(#[from] Panicked),
    #[error(transparent)]
    TaskEnded(#[from] JoinError),
    #[error(transparent)]
    NoExecutor(#[from] TryCurrentError),

    #[error("MountVolume.SetUp failed for volume \"{volume}\" : {source}")]
    SetUp { volume: String, source: Box<Self> },
    #[error("UnmountVolume.TearDown failed for volume {volume:?} : {source}")]
    TearDown { volume: String, source: Box<Self> },
    #[error("failed to fence volume {volume:?}: {source}")]
    Fence { volume: String, source: Box<Self> },
}

impl VolumeError {
    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        HostError::Io { path: path.to_owned(), source }.into()
    }
}

/// An API object, or a part of one, that the volume requires does not exist.
#[derive(Debug, thiserror::Error)]
pub enum MissingObject {
    #[error("configmap \"{name}\" not found")]
    ConfigMap { name: String },
    #[error("secret \"{name}\" not found")]
    Secret { name: String },
    #[error("secret \"{namespace}/{name}\" of the volume not found")]
    DriverSecret { namespace: String, name: String },
    #[error("{kind} references non-existent config key: {key}")]
    Key { kind: String, key: String },
    #[error("persistentvolumeclaim {name:?} not found")]
    Claim { name: String },
    #[error("persistentvolume {name:?} of claim {claim:?} not found")]
    PersistentVolume { name: String, claim: String },
    #[error("clustertrustbundle {name:?} not found")]
    TrustBundle { name: String },
    #[error("no clustertrustbundle of signer {signer:?} matches the labelSelector; {{}} matches all")]
    TrustBundleOfSigner { signer: String },
}

/// The volume cannot be used as it is specified.
#[derive(Debug, thiserror::Error)]
pub enum InvalidVolume {
    #[error("volume type {kind} is not supported")]
    Type { kind: String },
    #[error("projected volume source {kind} is not supported")]
    Projection { kind: String },
    #[error("a volume of this type cannot be recycled")]
    NotRecyclable,

    #[error("invalid path {path:?}: must be relative, without \"..\"")]
    Path { path: String },
    #[error("subPathExpr: {0}")]
    SubPathExpr(#[source] ExpansionTooLong),
    #[error("subPathExpr: missing value for {}", variables.join(", "))]
    SubPathVariables { variables: Vec<String> },
    #[error("a tenant's pod may mount {} MiB of API objects; mount fewer or smaller keys", TENANT_POD_BYTES >> 20)]
    ContentTooLarge,
    #[error("downwardAPI item {path:?} has neither fieldRef nor resourceFieldRef")]
    EmptyDownwardItem { path: String },
    #[error(transparent)]
    Downward(DownwardError),

    #[error("PVC {namespace}/{name} was not created for this pod (pod is not owner)")]
    ClaimOwner { namespace: String, name: String },
    #[error("persistentvolume {volume:?} is not bound to claim {claim:?}: see its claimRef")]
    ClaimRef { volume: String, claim: String },
    #[error("this node does not match the nodeAffinity of persistentvolume {volume:?}")]
    NodeAffinity { volume: String },
    #[error("volume {volume} has volumeMode {mode}, but is specified in {field}")]
    VolumeMode { volume: String, mode: &'static str, field: &'static str },
    #[error("volume {volume:?} is not a block device: use volumeMounts")]
    NotBlockDevice { volume: String },
    #[error("mountOptions {options:?} are not supported; use only those of a bind mount, such as noatime")]
    MountOptions { options: String },
    #[error("volumeHandle {handle:?} is not a plain name")]
    Handle { handle: String },
    #[error(
        "volume mode \"Ephemeral\" not supported by driver {driver} (only supports {modes:?}): see its CSIDriver object"
    )]
    EphemeralMode { driver: String, modes: Vec<String> },

    #[error("emptyDir medium {medium:?} is not supported")]
    Medium { medium: String },
    #[error("emptyDir medium {medium} needs a hugepages limit of its page size")]
    NoHugePages { medium: String },
    #[error("the pod has several huge page sizes: use a medium such as HugePages-2Mi")]
    AmbiguousHugePages,
    #[error("hostPath type {kind:?} is unknown")]
    HostPathType { kind: String },
    #[error("{}: {size:?} is not a size from 16Mi to 16Gi", DISK_ANNOTATION)]
    FaultDiskSize { size: String },

    #[error("gitRepo.{field} {value:?} is invalid: it must not begin with \"-\"")]
    GitArgument { field: &'static str, value: String },
    #[error("gitRepo would bypass the pod's egress NetworkPolicy: clone in an init container instead")]
    GitBypassesPolicy,
}

/// The volume waits for a controller, the masters or another pod.
#[derive(Debug, thiserror::Error)]
pub enum NotReady {
    #[error("PersistentVolumeClaim {claim:?} is not bound")]
    Unbound { claim: String },
    #[error("volume {attachment:?} is not attached to this node yet")]
    Unattached { attachment: String },
    /// `message` is from the status of the VolumeAttachment.
    #[error("volume {attachment:?} is not attached to this node yet: {message}")]
    AttachFailed { attachment: String, message: String },
    #[error("volume \"{volume}\" is not ready")]
    Mount { volume: String },
    #[error("volume {volume:?} is not ready")]
    Device { volume: String },

    #[error("failed to fetch token: {0}")]
    Token(#[source] NotIssued),
    #[error("failed to fetch token for the driver: {0}")]
    DriverToken(#[source] NotIssued),
    #[error("no certificate: {0}")]
    Certificate(#[source] NotIssued),

    #[error("volume uses the ReadWriteOncePod access mode and is already in use by another pod")]
    InExclusiveUse,
    #[error(
        "the volume is ReadWriteOnce, and the orphaned pod {namespace}/{name} still uses it; end that pod with \
         `raftsman orphans remove-pod`"
    )]
    HeldByOrphan { namespace: String, name: String },
    #[error(
        "the volume is ReadWriteOnce, and the orphaned pod with UID {uid} still uses it on node {node}; end that pod with \
         `raftsman orphans remove-pod`, or, if its machine is off, run `kubectl taint node {node} {OUT_OF_SERVICE}=:NoExecute`"
    )]
    HeldOnNode { node: String, uid: String },
    #[error(
        "the volume is ReadWriteOnce, and node {node} has not reported its orphaned pods since the restore; start it, or, \
         if its machine is off, run `kubectl taint node {node} {OUT_OF_SERVICE}=:NoExecute`"
    )]
    OrphansUnknown { node: String },
    #[error("waiting for the removed pod with UID {uid} to stop, because it still uses this ReadWriteOnce volume")]
    HeldByRemovedPod { uid: String },
    #[error("waiting for the previous pod {namespace}/{name} (UID {uid}) to stop, because it may use the same volumes")]
    Predecessor { namespace: String, name: String, uid: String },
    #[error("cannot check for a previous pod {namespace}/{name}: {source}")]
    PredecessorUnknown { namespace: String, name: String, source: RuntimeError },
}

/// Why the pod lacks a token or a certificate.
#[derive(Debug, thiserror::Error)]
pub enum NotIssued {
    #[error("it was not requested")]
    NotRequested,
    /// `message` is the one recorded in the pod's [`IssuedCredentials`](crate::credentials::IssuedCredentials).
    #[error("{message}")]
    RequestFailed { message: String },
}

/// A file system or mount operation on this node failed, or found something unexpected.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    #[error("{path}: {source}")]
    Statfs { path: PathBuf, source: Errno },
    #[error("{path}: failed to mount {file_system}: {source}")]
    Mount { path: PathBuf, file_system: &'static str, source: Errno },
    #[error("{path}: cannot apply mountOptions: {source}")]
    MountOptions { path: PathBuf, source: io::Error },
    #[error("{path}: failed to apply fsGroup {group}: {source}")]
    FsGroup { path: PathBuf, group: u32, source: io::Error },
    #[error("failed to prepare subPath {sub_path:?} for volumeMount \"{volume}\": {source}")]
    SubPath { volume: String, sub_path: String, source: io::Error },
    #[error("failed to prepare the mounts of container {container:?}: a volume does not respond")]
    Unresponsive { container: String },

    #[error("hostPath type check failed: {path} is not a {expected}")]
    WrongFileType { path: PathBuf, expected: &'static str },
    #[error(
        "cannot recycle {path} because something else is mounted at {mount_point}: delete its contents manually, then \
         remove the volume's spec.claimRef"
    )]
    ForeignMount { path: PathBuf, mount_point: PathBuf },

    #[error("the image in {path} is missing; delete the pod")]
    FaultDiskMissing { path: PathBuf },
    #[error("volume {volume:?}: {source}")]
    FaultDiskRecovery { volume: String, source: io::Error },
}
