//! CSI calls made while a pod runs: expanding file systems, and republishing for drivers with `requiresRepublish`.

use super::drivers::CsiDrivers;
use super::mounting::CsiPaths;
use super::volume::CsiVolume;
use crate::credentials::IssuedCredentials;
use crate::{CsiError, VolumeError, claim};
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_proto::v1::VolumeReport;
use raftsman_runtime::interface::Pods;

/// Runs one pass over a pod's CSI volumes. Returns the reports for the masters, and whether another pass is needed
/// later.
pub async fn maintain_volumes(
    drivers: &CsiDrivers,
    pods: &dyn Pods,
    pod: &Pod,
    group: Option<u32>,
    cache: &RwLock<ObjectCache>,
    tokens: &IssuedCredentials,
) -> (Vec<VolumeReport>, bool) {
    let mut reports = Vec::new();
    let mut requeue = false;

    let volumes = claim::csi_volumes(pod, &cache.read());
    for volume in volumes {
        let result = match &volume.expansion {
            Some(_) => expand(drivers, pods, &volume, pod).await.map(|report| reports.push(report)),
            None => Ok(()),
        };

        let needs_republish = volume.driver_spec.requires_republish == Some(true);
        requeue |= needs_republish || result.is_err();
        let result = match result {
            Ok(()) if needs_republish => republish(drivers, pods, &volume, pod, group, tokens).await,
            result => result,
        };

        if let Err(error) = result {
            tracing::warn!(volume = volume.name, %error, "failed to expand or republish CSI volume; will retry");
        }
    }

    (reports, requeue)
}

async fn republish(
    drivers: &CsiDrivers,
    pods: &dyn Pods,
    volume: &CsiVolume,
    pod: &Pod,
    group: Option<u32>,
    tokens: &IssuedCredentials,
) -> Result<(), VolumeError> {
    let driver = drivers.find(&volume.driver).await?;
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let paths = CsiPaths::new(volume, &driver, uid);
    let parameters = volume.publish_parameters(pod, tokens)?;

    let _guard = drivers.lock_volume(&volume.driver, &volume.handle).await;
    drivers.check_mounted(uid, &volume.name, pods)?;
    drivers.publish(&driver, volume, &paths, group, parameters).await.map(drop)
}

/// Expands a file system to its volume's size. Succeeds at once if the driver has no node expansion.
async fn expand(
    drivers: &CsiDrivers,
    pods: &dyn Pods,
    volume: &CsiVolume,
    pod: &Pod,
) -> Result<VolumeReport, VolumeError> {
    let expansion = volume.expansion.clone().ok_or(CsiError::NoExpansionPending)?;
    let driver = drivers.find(&volume.driver).await?;

    if driver.capabilities.expand_volume {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let paths = CsiPaths::new(volume, &driver, uid);
        let _guard = drivers.lock_volume(&volume.driver, &volume.handle).await;
        drivers.check_mounted(uid, &volume.name, pods)?;
        driver.expand(volume, &expansion, (paths.staged.as_deref(), &paths.target)).await?;
    }

    Ok(VolumeReport {
        name: volume.name.clone(),
        uid: expansion.uid,
        capacity: expansion.capacity,
        ..VolumeReport::default()
    })
}
