//! Volumes: one type a file. To add one: its file, and its line in [`of`].

mod atomic;
mod certificate;
mod claim;
mod config_map;
mod content;
mod csi;
mod devices;
mod directories;
mod downward;
mod empty_dir;
mod exclusive;
mod git_repo;
mod host_path;
mod image;
mod kubelet;
mod local;
mod local_path;
mod mount_table;
mod mounts;
mod nfs;
mod ownership;
mod projected;
mod scrub;
mod secret;
mod set;
mod token;
mod trust;
mod usage;
mod waiting;

pub use claim::{asks, awaited, has_drivers};
pub use content::{Content, File};
pub use csi::{Drivers, attend};
pub use devices::devices;
pub use directories::{Deletion, Directories};
pub use empty_dir::limits;
pub use image::images;
pub use kubelet::KubeletDir;
pub use mounts::bind;
pub use scrub::scrub;
pub use set::{names, on_disk, place, refresh, set_up};
pub use usage::{Usage, usage};

use crate::spec::Facts;
use crate::tokens::Issued;
use crate::world::{World, claim_of};
use k8s_openapi::api::core::v1::{Pod, Volume as Declared};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A volume cannot be prepared; the text becomes the Event `FailedMount`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct VolumeError(pub String);

impl VolumeError {
    pub(crate) fn io(path: &Path, error: impl std::fmt::Display) -> Self {
        Self(format!("{}: {error}", path.display()))
    }
}

/// What a machine has for volumes, whatever pods they are of.
pub struct Host {
    /// Where this node keeps directories that are persistent volumes; they do not go with any pod.
    pub local: PathBuf,
    /// The state of those directories.
    pub directories: Directories,
    /// The kubelet's directory.
    pub kubelet: KubeletDir,
    /// Drivers of volumes.
    pub drivers: Arc<Drivers>,
    /// Serializes the acquisition of ReadWriteOncePod volumes.
    exclusive: Mutex<()>,
}

impl Host {
    /// With these directories, and no driver yet.
    pub fn new(local: PathBuf, kubelet: KubeletDir) -> Self {
        let (directories, exclusive) = Default::default();
        Self { local, directories, drivers: Arc::new(Drivers::new(kubelet.clone())), kubelet, exclusive }
    }
}

/// What a volume may know.
#[derive(Clone)]
pub struct Context {
    /// The pod.
    pub pod: Arc<Pod>,
    /// The machine and the pod's address.
    pub facts: Facts,
    /// The volume's own directory on the host; it goes with the pod.
    pub dir: PathBuf,
    /// The machine.
    pub host: Arc<Host>,
    /// `securityContext.fsGroup`.
    pub fs_group: Option<u32>,
    /// Tokens of the pod's service account, and its certificates.
    pub tokens: Issued,
}

impl Context {
    /// The pod's namespace.
    pub fn namespace(&self) -> &str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// The place of a volume that another machine has; it goes with the pod too.
    pub fn remote(&self) -> PathBuf {
        let (pod, name) = (self.dir.ancestors().nth(2), self.dir.file_name());
        pod.unwrap_or(&self.dir).join("remote").join(name.unwrap_or_default())
    }
}

/// One volume of a pod.
pub trait Volume: Send + Sync {
    /// The files that API objects make; pure.
    ///
    /// # Errors
    /// A needed object or key is absent.
    fn content(&self, _context: &Context, _world: &World) -> Result<Content, VolumeError> {
        Ok(Content::default())
    }

    /// Makes it, or changes it to this content, and gives its place on the host. Again: nothing is lost.
    ///
    /// # Errors
    /// The disk or the kernel refused, or what is there is not what was asked for.
    fn set_up(&self, context: &Context, content: &Content) -> Result<PathBuf, VolumeError>;

    /// Its files outlive the pod, and belong to the `fsGroup` of those that mount it.
    fn is_shared(&self, _context: &Context) -> bool {
        false
    }

    /// Its content follows API objects while the pod runs.
    fn live(&self) -> bool {
        false
    }
}

/// The volume as declared in this pod.
///
/// # Errors
/// The type is not supported, or a claim leads to no volume.
pub fn of(declared: &Declared, pod: &Pod, world: &World) -> Result<Box<dyn Volume>, VolumeError> {
    if claim_of(pod, declared).is_some() {
        return claim::resolve(declared, pod, world);
    }
    if let Some(source) = &declared.csi {
        return Ok(Box::new(csi::CsiVolume::own(source, &declared.name, pod, world)?));
    }
    if let Some(source) = declared.nfs.clone() {
        let read_only = source.read_only == Some(true);
        return Ok(Box::new(nfs::Nfs { server: source.server, path: source.path, read_only, options: Vec::new() }));
    }
    if let Some(source) = &declared.git_repo {
        return Ok(Box::new(git_repo::GitRepo(source.clone())));
    }
    if let Some(source) = &declared.empty_dir {
        return Ok(Box::new(empty_dir::EmptyDir(source.clone())));
    }
    if let Some(source) = &declared.host_path {
        return Ok(Box::new(host_path::HostPath(source.clone())));
    }
    if let Some(source) = &declared.config_map {
        return Ok(Box::new(config_map::ConfigMapVolume(source.clone())));
    }
    if let Some(source) = &declared.secret {
        return Ok(Box::new(secret::SecretVolume(source.clone())));
    }
    if let Some(source) = &declared.downward_api {
        return Ok(Box::new(downward::DownwardVolume(source.clone())));
    }
    if declared.image.is_some() {
        return Ok(Box::new(image::ImageVolume));
    }
    if let Some(source) = &declared.projected {
        return Ok(Box::new(projected::ProjectedVolume(source.clone())));
    }
    let json = serde_json::to_value(declared).unwrap_or_default();
    let kind = json.as_object().and_then(|all| all.keys().find(|key| *key != "name")).cloned();
    match kind {
        Some(kind) => Err(VolumeError(format!("volume type {kind} is not supported"))),
        // A volume without a source is an emptyDir.
        None => Ok(Box::new(empty_dir::EmptyDir(Default::default()))),
    }
}

#[cfg(test)]
mod access_tests;
#[cfg(test)]
mod directories_tests;
#[cfg(test)]
mod volumes_tests;
