//! Sets up and refreshes all volumes of a pod.

use crate::credentials::IssuedCredentials;
use crate::ownership::FsGroup;
use crate::{
    ContentBudget, PodFencing, Volume, VolumeContext, VolumeError, VolumeHost, atomic_writer, claim, exclusive,
    from_spec, holds,
};
use k8s_openapi::api::core::v1::{Pod, Volume as ApiVolume};
use parking_lot::RwLock;
use raftsman_node_host::pod_volume_dir;
use raftsman_node_objects::cache::{ObjectCache, claim_name, is_tenant_pod};
use raftsman_node_objects::pod::DownwardInfo;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Returns the names of the volumes that the pod's containers use.
pub fn used_volume_names(pod: &Pod) -> BTreeSet<String> {
    let spec = pod.spec.as_ref();
    let init = spec.and_then(|spec| spec.init_containers.as_deref()).unwrap_or_default();
    let main = spec.map(|spec| spec.containers.as_slice()).unwrap_or_default();
    let containers = || init.iter().chain(main);
    let mounts = containers().flat_map(|container| container.volume_mounts.iter().flatten()).map(|mount| &mount.name);
    let devices =
        containers().flat_map(|container| container.volume_devices.iter().flatten()).map(|device| &device.name);
    mounts.chain(devices).cloned().collect()
}

/// `securityContext.fsGroup` of a pod.
pub fn fs_group(pod: &Pod) -> Option<u32> {
    let context = pod.spec.as_ref()?.security_context.as_ref()?;
    context.fs_group.and_then(|group| u32::try_from(group).ok())
}

/// The paths in a pod's directory that all its containers can write: volumes, and the files mounted in `/etc`.
pub fn shared_writable_paths(dir: &Path) -> Vec<PathBuf> {
    let mut paths = crate::fault_disk::volume_paths(dir);
    paths.extend(["hosts", "hostname", "resolv.conf"].map(|name| dir.join(name)));
    paths
}

/// Sets up every volume in use and returns their host paths. Volumes that share the pod's lifetime are under `dir`.
/// Blocks.
///
/// # Errors
///
/// Names the first volume that failed.
pub fn set_up(
    pod: &Arc<Pod>,
    downward: &DownwardInfo,
    dir: &Path,
    host: &Arc<VolumeHost>,
    cache: &RwLock<ObjectCache>,
    tokens: &IssuedCredentials,
    fencing: &PodFencing,
) -> Result<BTreeMap<String, PathBuf>, VolumeError> {
    prepare(pod, downward, (dir, host), cache, tokens, Some(fencing))
}

/// Updates the volumes whose content comes from API objects. Blocks.
///
/// # Errors
///
/// Names the first volume that failed.
pub fn refresh(
    pod: &Arc<Pod>,
    downward: &DownwardInfo,
    dir: &Path,
    host: &Arc<VolumeHost>,
    cache: &RwLock<ObjectCache>,
    tokens: &IssuedCredentials,
) -> Result<(), VolumeError> {
    prepare(pod, downward, (dir, host), cache, tokens, None).map(|_| ())
}

/// Without `fencing`, only volumes with live content are updated.
fn prepare(
    pod: &Arc<Pod>,
    downward: &DownwardInfo,
    (dir, host): (&Path, &Arc<VolumeHost>),
    cache: &RwLock<ObjectCache>,
    tokens: &IssuedCredentials,
    fencing: Option<&PodFencing>,
) -> Result<BTreeMap<String, PathBuf>, VolumeError> {
    let only_live = fencing.is_none();
    let used = used_volume_names(pod);
    let declared = pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();

    let is_tenant = is_tenant_pod(pod, &cache.read());
    let mut budget = if is_tenant {
        ContentBudget::for_tenant(declared.iter().filter_map(|volume| projected_files(dir, volume)))
    } else {
        ContentBudget::UNLIMITED
    };

    let mut paths = BTreeMap::new();
    let is_needed =
        |declared: &&ApiVolume| used.contains(&declared.name) || claim::is_replicated(declared, pod, &cache.read());
    for declared in declared.iter().filter(is_needed) {
        let with_name =
            |error: VolumeError| VolumeError::SetUp { volume: declared.name.clone(), source: Box::new(error) };

        // A refresh must not depend on the current state of claims.
        if only_live && (declared.csi.is_some() || claim_name(pod, declared).is_some()) {
            continue;
        }
        let volume = from_spec(declared, pod, &cache.read()).map_err(with_name)?;
        if only_live && !volume.is_live() {
            continue;
        }

        if claim_name(pod, declared).is_some() {
            let (claim, volume) = claim::binding(declared, pod, &cache.read()).map_err(with_name)?;
            holds::acquire(host, dir, (&claim, &volume), cache).map_err(with_name)?;
        }

        let exclusive_volume = claim::exclusive_volume(declared, pod, &cache.read());
        if let Some(uid) = exclusive_volume {
            exclusive::acquire(host, dir, &uid).map_err(with_name)?;
        }

        let context = VolumeContext {
            pod: Arc::clone(pod),
            downward: downward.clone(),
            dir: pod_volume_dir(dir, &declared.name),
            host: Arc::clone(host),
            fs_group: fs_group(pod),
            tokens: tokens.clone(),
            fencing: fencing.cloned(),
        };
        if declared.git_repo.is_some() && !context.dir.exists() {
            crate::git_repo::check_egress(pod, &cache.read()).map_err(with_name)?;
        }

        let content = volume.content(&context, &cache.read(), &mut budget).map_err(with_name)?;
        let host_path = volume.set_up(&context, &content).map_err(with_name)?;
        if volume.is_shared(&context) {
            apply_fs_group(declared, volume.as_ref(), &host_path, &context, cache).map_err(with_name)?;
        }

        paths.insert(declared.name.clone(), host_path);
    }

    Ok(paths)
}

/// The directory with a volume's current files, if they come from API objects.
fn projected_files(pod_dir: &Path, volume: &ApiVolume) -> Option<PathBuf> {
    let is_projected = volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.downward_api.is_some()
        || volume.projected.is_some();
    let dir = is_projected.then(|| pod_volume_dir(pod_dir, &volume.name))?;

    atomic_writer::current_version(&dir).map(|version| dir.join(version))
}

/// Applies `fsGroup` once per pod; the volume's directory under the pod marks it as done. As in the kubelet, this is
/// skipped for read-only claims, and for some types while another pod on the node uses the volume.
fn apply_fs_group(
    declared: &ApiVolume,
    volume: &dyn Volume,
    path: &Path,
    context: &VolumeContext,
    cache: &RwLock<ObjectCache>,
) -> Result<(), VolumeError> {
    let read_only = declared.persistent_volume_claim.as_ref().and_then(|claim| claim.read_only) == Some(true);
    let Some(group) = context.fs_group.filter(|_| !read_only && !context.dir.exists()) else {
        return Ok(());
    };

    let fs_group = FsGroup { group, read_only: false };
    let security = context.pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    let policy = security.and_then(|security| security.fs_group_change_policy.as_deref());
    let can_skip = policy == Some("OnRootMismatch") && fs_group.matches_root(path);
    let claim = claim_name(&context.pod, declared).filter(|_| volume.keeps_ownership_in_use());
    if !can_skip && !claim.is_some_and(|claim| claim::is_in_use(&claim, &context.pod, &cache.read())) {
        fs_group.apply(path)?;
    }

    std::fs::create_dir_all(&context.dir).map_err(|error| VolumeError::io(&context.dir, error))
}
