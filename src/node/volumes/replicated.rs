//! Replicated volumes: binds the node's one mount of such a volume into a pod's directory.

use crate::local::{bind, parse_options};
use crate::{Content, HostError, InvalidVolume, Volume, VolumeContext, VolumeError};
use k8s_openapi::api::core::v1::PersistentVolume;
use nix::mount::MsFlags;
use raftsman_api::replicated::DRIVER;
use std::path::PathBuf;
use std::sync::Arc;

pub(crate) struct Replicated {
    volume: Arc<PersistentVolume>,
    /// From `mountOptions`.
    flags: MsFlags,
}

impl Replicated {
    pub fn new(volume: Arc<PersistentVolume>) -> Result<Self, VolumeError> {
        let options = volume.spec.as_ref().and_then(|spec| spec.mount_options.as_deref()).unwrap_or_default();
        let (flags, unsupported) = parse_options(options);
        if !unsupported.is_empty() {
            return Err(InvalidVolume::MountOptions { options: unsupported.join(",") }.into());
        }

        Ok(Self { volume, flags })
    }
}

impl Volume for Replicated {
    fn set_up(&self, context: &VolumeContext, _content: &Content) -> Result<PathBuf, VolumeError> {
        let manager =
            context.host.replicated.as_ref().ok_or_else(|| InvalidVolume::Type { kind: DRIVER.to_owned() })?;
        let pod = context.pod.metadata.uid.as_deref().unwrap_or_default();
        let source = tokio::runtime::Handle::try_current()?.block_on(manager.mount_for(&self.volume, pod))?;

        // Only mounts below the pod's directory reach a supervisor that is already running, as it is after a reboot.
        let target = context.remote_dir();
        if !raftsman_sys::is_mount_point(&target) && !raftsman_sys::is_mount_point(&source) {
            return Err(crate::NotReady::Mount { volume: self.volume.metadata.name.clone().unwrap_or_default() }.into());
        }

        bind(&source, &target, self.flags).map_err(|source| HostError::Io { path: target.clone(), source })?;
        Ok(target)
    }

    fn is_shared(&self, _context: &VolumeContext) -> bool {
        !self.flags.contains(MsFlags::MS_RDONLY)
    }
}
