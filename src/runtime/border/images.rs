//! Images on one machine.

use crate::border::{Content, Peers, PullSecret, RuntimeError};
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// What an image says about how to run it (OCI image configuration).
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

/// An image that is on this machine and unpacked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedImage {
    /// The digest of its configuration, `sha256:…`.
    pub id: String,
    /// `repository@sha256:…` where it came from a registry, else its id.
    pub digest: String,
    /// How to run it.
    pub config: ImageConfig,
}

/// One line of `raftsman image ls` and of a node's `status.images`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageInfo {
    /// The digest of its configuration.
    pub id: String,
    /// References that name it.
    pub names: Vec<String>,
    /// Bytes on disk.
    pub size: u64,
}

/// When images go that no container uses and that could be pulled again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Collection {
    /// From so many percent of their disk in use on.
    pub high: u8,
    /// Until so many are.
    pub low: u8,
    /// What was used more recently stays.
    pub least_age: Duration,
    /// What was not used for longer goes in any case.
    pub most_age: Option<Duration>,
}

/// What a collection came to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Collected {
    /// So many images went.
    pub images: usize,
    /// So many percent of the disk are in use all the same, which is more than should be.
    pub full: Option<u8>,
}

/// The content store: layers by digest, references, unpacked layers for overlayfs.
#[async_trait::async_trait]
pub trait Images: Send + Sync + 'static {
    /// The image of a reference as it is on this machine; `None` if absent, or not for a pod with these secrets: they do not open
    /// what others have opened.
    async fn resolve(&self, reference: &str, secrets: &[PullSecret]) -> Result<Option<ResolvedImage>, RuntimeError>;

    /// Pulls from a registry, with these credentials or the machine's; concurrent pulls of one reference are one pull.
    async fn pull(&self, reference: &str, secrets: &[PullSecret]) -> Result<ResolvedImage, RuntimeError>;

    /// From now on these are asked before registries.
    fn ask_first(&self, _peers: Arc<dyn Peers>) {}

    /// Content from a byte on for another machine, also while it is still coming. `None`: it is not here, or not for everybody.
    async fn give(&self, _digest: &str, _from: u64) -> Result<Option<Content>, RuntimeError> {
        Ok(None)
    }

    /// Loads every image of an OCI archive (a tar with `index.json`, plain or gzip), and gives their references.
    async fn load(&self, archive: &Path) -> Result<Vec<String>, RuntimeError>;

    /// Loads every image of an archive that is read as it comes. What it waits for does not hold up the caller's thread.
    async fn load_from(&self, archive: Box<dyn Read + Send>) -> Result<Vec<String>, RuntimeError>;

    /// Gives an image another name, and that in full.
    async fn tag(&self, image: &str, name: &str) -> Result<String, RuntimeError>;

    /// Mounts an image's files at `at`, read-only, for as long as that directory is there. Again: they stay.
    async fn mount(&self, image_id: &str, at: &Path) -> Result<(), RuntimeError>;

    /// What is here.
    async fn list(&self) -> Result<Vec<ImageInfo>, RuntimeError>;

    /// Removes the images that are due, the longest unused first.
    async fn collect(&self, when: Collection) -> Result<Collected, RuntimeError>;

    /// Removes the images that came from a registry and that no container uses. Gives how many.
    async fn prune(&self) -> Result<usize, RuntimeError>;

    /// Forgets a reference, and what no other reference and no container needs. False: there was none.
    async fn remove(&self, reference: &str) -> Result<bool, RuntimeError>;
}
