//! Stages, publishes and tears down CSI volumes. Retries are safe because the drivers' calls are idempotent.
//!
//! Mirrors Kubernetes' `pkg/volume/csi/csi_mounter.go`.

use super::driver::Driver;
use super::drivers::CsiDrivers;
use super::fencing::PodFencing;
use super::record::Record;
use super::volume::{CsiVolume, PublishParameters, sha256_hex};
use crate::blocking::block_on;
use crate::{Content, CsiError, Volume, VolumeContext, VolumeError};
use raftsman_node_host::DEFAULT_KUBELET_DIR;
use raftsman_node_objects::time::retry_delay;
use raftsman_util::task;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A volume's paths as the driver sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CsiPaths {
    /// The pod's publish target.
    pub target: PathBuf,
    /// The node's staging path, if the driver stages volumes.
    pub staged: Option<PathBuf>,
}

impl CsiPaths {
    /// Uses the kubelet's layout.
    pub fn new(volume: &CsiVolume, driver: &Driver, uid: &str) -> Self {
        let root = Path::new(DEFAULT_KUBELET_DIR);
        let name = &volume.name;
        let stages = driver.capabilities.stage_unstage && !volume.ephemeral;
        if volume.block {
            let devices = root.join("plugins/kubernetes.io/csi/volumeDevices");
            let staged = stages.then(|| devices.join("staging").join(name));
            return Self { target: devices.join("publish").join(name).join(uid), staged };
        }
        let plugin = root.join("plugins/kubernetes.io/csi").join(&volume.driver);
        let staged = stages.then(|| plugin.join(sha256_hex(&[&volume.handle])).join("globalmount"));
        Self { target: root.join("pods").join(uid).join("volumes/kubernetes.io~csi").join(name).join("mount"), staged }
    }
}

fn create_dir(dir: &Path) -> Result<(), VolumeError> {
    fs::create_dir_all(dir).map_err(|error| VolumeError::io(dir, error))
}

/// Removes the empty directory or file that a driver may leave behind.
fn remove_mount_point(path: &Path) -> Result<(), VolumeError> {
    let removed = match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    if let Err(error) = removed
        && error.kind() != ErrorKind::NotFound
    {
        return Err(VolumeError::io(path, error));
    }

    // The parent was created for this volume; removing it fails harmlessly if it holds anything else.
    let _ = path.parent().map(fs::remove_dir);
    Ok(())
}

impl Volume for CsiVolume {
    fn set_up(&self, context: &VolumeContext, _content: &Content) -> Result<PathBuf, VolumeError> {
        let fencing = context.fencing.as_ref().ok_or(CsiError::MountDuringRefresh)?;
        block_on(context.host.drivers.mount(self, context, fencing))
    }

    fn keeps_ownership_in_use(&self) -> bool {
        false
    }

    fn is_shared(&self, context: &VolumeContext) -> bool {
        context.host.drivers.get(&self.driver).is_some_and(|driver| self.needs_fs_group(driver.capabilities))
    }
}

impl CsiDrivers {
    /// Stages and publishes a volume for a pod, and returns its host path.
    async fn mount(
        &self,
        volume: &CsiVolume,
        context: &VolumeContext,
        fencing: &PodFencing,
    ) -> Result<PathBuf, VolumeError> {
        let driver = self.find(&volume.driver).await?;
        let uid = context.pod.metadata.uid.as_deref().unwrap_or_default();
        let parameters = volume.publish_parameters(&context.pod, &context.tokens)?;
        let paths = CsiPaths::new(volume, &driver, uid);

        let guard = self.lock_volume(&volume.driver, &volume.handle).await;
        let record = Record {
            driver_name: volume.driver.clone(),
            volume_handle: volume.handle.clone(),
            volume: volume.name.clone(),
            volume_lifecycle_mode: if volume.ephemeral { "Ephemeral" } else { "Persistent" }.to_owned(),
            target_path: paths.target.clone(),
            staging_path: paths.staged.clone(),
            fencing: None,
        };
        self.prepare_mount(volume, (uid, &record), fencing).await?;
        let target = self.publish(&driver, volume, &paths, context.fs_group, parameters).await?;
        drop(guard);

        self.exclude_aliases(&record, fencing.pods.as_ref()).await?;
        Ok(target)
    }

    /// Calls the driver with this volume context and these secrets. The caller holds the volume's lock.
    pub(super) async fn publish(
        &self,
        driver: &Driver,
        volume: &CsiVolume,
        paths: &CsiPaths,
        group: Option<u32>,
        parameters: PublishParameters,
    ) -> Result<PathBuf, VolumeError> {
        let capability = volume.capability(driver.capabilities, group);
        if let Some(staged) = &paths.staged {
            create_dir(&self.kubelet.remap(staged))?;
            driver.stage(volume, capability.clone(), staged).await?;
        }

        let target = self.kubelet.remap(&paths.target);
        target.parent().map_or(Ok(()), create_dir)?;
        driver.publish(volume, capability, (paths.staged.as_deref(), &paths.target), parameters).await?;
        Ok(target)
    }

    /// Tears down all CSI volumes of a pod. Calling it again retries those that failed.
    ///
    /// # Errors
    ///
    /// Names the first volume that failed, or a record that cannot be read.
    pub async fn tear_down_pod(&self, uid: &str) -> Result<(), VolumeError> {
        let mut result = Ok(());
        for record in self.records.for_pod(uid)? {
            if let Err(error) = self.tear_down_volume(uid, &record).await {
                let error = VolumeError::TearDown { volume: record.volume, source: Box::new(error) };
                result = result.and(Err(error));
            }
        }
        result
    }

    async fn tear_down_volume(&self, uid: &str, record: &Record) -> Result<(), VolumeError> {
        let driver = self.find(&record.driver_name).await?;
        let _guard = self.lock_volume(&record.driver_name, &record.volume_handle).await;
        driver.unpublish(&record.volume_handle, &record.target_path).await?;
        remove_mount_point(&self.kubelet.remap(&record.target_path))?;

        if let Some(staged) = &record.staging_path {
            let shares_staging =
                |(owner, other): &(String, Record)| owner != uid && other.staging_path.as_ref() == Some(staged);
            // Any record that cannot be read may be of another PersistentVolume with the same handle.
            if !self.records.all()?.iter().any(shares_staging) {
                driver.unstage(&record.volume_handle, staged).await?;
                remove_mount_point(&self.kubelet.remap(staged))?;
            }
        }

        self.records.remove(uid, &record.volume)?;
        self.notify();
        Ok(())
    }

    /// Tears down, in the background, the volumes of pods that this node no longer has.
    pub fn clean_up_orphans(self: &Arc<Self>, is_known: impl Fn(&str) -> bool) {
        let uids = match self.records.uids() {
            Ok(uids) => uids,
            Err(error) => return tracing::warn!(%error, "failed to look for CSI volumes of deleted pods"),
        };

        for uid in uids.into_iter().filter(|uid| !is_known(uid) && self.records.may_exist(uid)) {
            if !self.cleanups.lock().insert(uid.clone()) {
                continue;
            }

            let drivers = Arc::clone(self);
            task::spawn(async move {
                tracing::info!(uid, "tearing down CSI volumes of a deleted pod");
                let mut failures = 0_u32;
                while let Err(error) = drivers.tear_down_pod(&uid).await {
                    failures = failures.saturating_add(1);
                    tracing::warn!(uid, %error, "failed to tear down a CSI volume of a deleted pod; will retry");
                    tokio::time::sleep(retry_delay(failures)).await;
                }
                drivers.cleanups.lock().remove(&uid);
            });
        }
    }
}
