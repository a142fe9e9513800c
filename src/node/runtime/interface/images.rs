//! The image service: the images stored on one host.

use crate::interface::{BlobStream, ImagePeers, PullSecret, RuntimeError};
use std::io::Read;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The execution parameters of an OCI image configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ImageConfig {
    /// `Entrypoint`.
    pub entrypoint: Vec<String>,
    /// `Cmd`.
    pub cmd: Vec<String>,
    /// `Env`, `NAME=value`.
    pub env: Vec<String>,
    /// `WorkingDir`.
    pub working_dir: String,
    /// `User`: name or uid, with optional group.
    pub user: String,
    /// `StopSignal`.
    pub stop_signal: String,
    /// `Volumes`: directories that stay writable under a read-only root.
    #[serde(default)]
    pub volumes: Vec<String>,
}

/// An image that is present and unpacked on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedImage {
    /// Digest of the image configuration, `sha256:…`.
    pub id: String,
    /// `repository@sha256:…` where it came from a registry, else its id.
    pub digest: String,
    pub config: ImageConfig,
}

/// An entry of `raftsman image ls` and of a node's `status.images`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageInfo {
    /// Digest of the image configuration.
    pub id: String,
    /// References to the image.
    pub names: Vec<String>,
    /// Bytes on disk.
    pub size: u64,
}

/// Image garbage collection policy. Applies to unused images that can be pulled again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GcPolicy {
    /// Disk usage at which collection starts.
    pub high_percent: u8,
    /// Disk usage at which collection stops.
    pub low_percent: u8,
    /// Images used more recently than this are kept.
    pub min_age: Duration,
    /// Images unused for longer than this are removed regardless of disk usage.
    pub max_age: Option<Duration>,
}

/// Result of an image garbage collection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GcResult {
    /// Number of images removed.
    pub removed: usize,
    /// Disk usage after collection, if it is still too high.
    pub excess_usage_percent: Option<u8>,
}

/// An untrusted namespace for which images are pulled.
#[derive(Clone)]
pub struct Tenant {
    pub namespace: String,
    /// Whether an address is that of a host, a pod or a Service.
    pub is_cluster_address: Arc<dyn Fn(IpAddr) -> bool + Send + Sync>,
}

/// The content store: layers by digest, references, unpacked layers for overlayfs.
#[async_trait::async_trait]
pub trait Images: Send + Sync + 'static {
    /// Looks up a reference locally. Returns `None` if the image is absent, or if it was pulled with credentials and
    /// `secrets` do not grant access to it.
    async fn resolve(&self, reference: &str, secrets: &[PullSecret]) -> Result<Option<ResolvedImage>, RuntimeError>;

    /// Pulls from a registry with `secrets` or the host's credentials. Concurrent pulls of one reference are merged.
    async fn pull(&self, reference: &str, secrets: &[PullSecret]) -> Result<ResolvedImage, RuntimeError>;

    /// The same store, whose pulls stay off the cluster's addresses and within the tenant's share of the disk.
    fn for_tenant(&self, tenant: Tenant) -> Arc<dyn Images>;

    /// Sets the peers to try before registries.
    fn set_peers(&self, _peers: Arc<dyn ImagePeers>) {}

    /// Streams a blob to a peer from a byte offset, even while it is still being downloaded. Returns `None` if the blob
    /// is absent or not public.
    async fn serve_blob(&self, _digest: &str, _offset: u64) -> Result<Option<BlobStream>, RuntimeError> {
        Ok(None)
    }

    /// Loads every image of an OCI archive (a tar with `index.json`, plain or gzip) and returns their references.
    async fn load(&self, archive: &Path) -> Result<Vec<String>, RuntimeError>;

    /// Loads every image of a streamed archive. Blocking reads do not block the caller's thread.
    async fn load_from(&self, archive: Box<dyn Read + Send>) -> Result<Vec<String>, RuntimeError>;

    /// Adds a name to an image and returns the normalized reference.
    async fn tag(&self, image: &str, name: &str) -> Result<String, RuntimeError>;

    /// Mounts an image's file system read-only at `at`, for as long as that directory exists. Idempotent.
    async fn mount(&self, image_id: &str, at: &Path) -> Result<(), RuntimeError>;

    async fn list(&self) -> Result<Vec<ImageInfo>, RuntimeError>;

    /// Removes images according to the policy, least recently used first.
    async fn collect(&self, policy: GcPolicy) -> Result<GcResult, RuntimeError>;

    /// Removes all unused images that were pulled from a registry. Returns their number.
    async fn prune(&self) -> Result<usize, RuntimeError>;

    /// Removes a reference, and any content that no other reference or container needs. Returns false if the reference
    /// did not exist.
    async fn remove(&self, reference: &str) -> Result<bool, RuntimeError>;
}
