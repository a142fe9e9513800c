//! `emptyDir`: a directory that lives as long as its pod, on disk, in memory or in huge pages.
//!
//! Mirrors Kubernetes' `pkg/volume/emptydir/empty_dir.go`.

use crate::{Content, HostError, InvalidVolume, Volume, VolumeContext, VolumeError, fault_disk};
use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, Pod};
use nix::mount::{MsFlags, mount};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use raftsman_apimachinery::quantity::Quantity;
use raftsman_node_objects::pod::huge_pages;
use raftsman_node_objects::pod::resources::pod_limits;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

pub(crate) struct EmptyDir(pub EmptyDirVolumeSource);

/// Mounts a tmpfs at `dir` unless one is already there. Returns whether it was mounted.
pub(crate) fn ensure_tmpfs(dir: &Path, size: Option<i64>) -> Result<bool, VolumeError> {
    fs::create_dir_all(dir).map_err(|error| VolumeError::io(dir, error))?;
    if is_tmpfs_mount(dir)? {
        return Ok(false);
    }

    let size = size.map(|size| format!(",size={size}")).unwrap_or_default();
    let options = format!("mode=0755{size}");
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let mount_with = |options: &str| mount(Some("tmpfs"), dir, Some("tmpfs"), flags, Some(options));

    // Secrets must not reach a swap device. Linux knows `noswap` from 6.4 on, and refuses it in a user namespace.
    let mounted = match mount_with(&format!("{options},noswap")) {
        Err(nix::errno::Errno::EINVAL) => mount_with(&options),
        result => result,
    };
    mounted.map_err(|source| HostError::Mount { path: dir.to_owned(), file_system: "tmpfs", source })?;

    Ok(true)
}

/// The page size of the medium `HugePages` or `HugePages-SIZE`. The pod must have pages of that size.
fn huge_page_size(medium: &str, pod: &Pod) -> Result<u64, VolumeError> {
    let named = medium.strip_prefix("HugePages-").map(huge_pages::parse_bytes);
    let mut sizes =
        huge_pages::pod_totals(pod).into_keys().filter(|size| named.is_none_or(|named| named == Some(*size)));
    match (sizes.next(), sizes.next()) {
        (Some(size), None) => Ok(size),
        (None, _) => Err(InvalidVolume::NoHugePages { medium: medium.to_owned() }.into()),
        (Some(_), Some(_)) => Err(InvalidVolume::AmbiguousHugePages.into()),
    }
}

/// Mounts a hugetlbfs at `dir` unless one is already there. Returns whether it was mounted.
fn ensure_hugetlbfs(dir: &Path, page_size: u64) -> Result<bool, VolumeError> {
    if raftsman_sys::is_mount_point(dir) {
        return Ok(false);
    }

    fs::create_dir_all(dir).map_err(|error| VolumeError::io(dir, error))?;

    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let options = format!("pagesize={page_size}");
    mount(Some("nodev"), dir, Some("hugetlbfs"), flags, Some(options.as_str())).map_err(|source| HostError::Mount {
        path: dir.to_owned(),
        file_system: "hugetlbfs",
        source,
    })?;

    Ok(true)
}

/// Creates the directory. Returns `false` if it already existed.
fn ensure_dir(dir: &Path) -> Result<bool, VolumeError> {
    let result = dir.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::create_dir(dir));
    match result {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(VolumeError::io(dir, error)),
    }
}

fn is_tmpfs_mount(dir: &Path) -> Result<bool, VolumeError> {
    let metadata = fs::metadata(dir).map_err(|error| VolumeError::io(dir, error))?;
    let parent = fs::metadata(dir.join("..")).map_err(|error| VolumeError::io(dir, error))?;
    let kind = statfs(dir).map_err(|source| HostError::Statfs { path: dir.to_owned(), source })?;
    Ok(metadata.dev() != parent.dev() && kind.filesystem_type() == TMPFS_MAGIC)
}

/// The `sizeLimit` of an emptyDir.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EmptyDirLimit {
    pub name: String,
    pub bytes: u64,
    /// The quantity as the pod states it.
    pub declared: String,
}

/// Returns the pod's disk-backed emptyDirs that have a `sizeLimit`. A tmpfs enforces its own limit.
pub fn empty_dir_limits(pod: &Pod) -> Vec<EmptyDirLimit> {
    let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
    let limited = volumes.iter().filter_map(|volume| {
        let source = volume.empty_dir.as_ref()?;
        let limit = source.size_limit.as_ref()?;
        let on_disk = source.medium.as_deref().unwrap_or_default().is_empty();
        let bytes = limit.0.parse().ok().map(Quantity::value).and_then(|bytes| u64::try_from(bytes).ok())?;
        // Zero means no limit.
        (on_disk && bytes > 0).then(|| EmptyDirLimit { name: volume.name.clone(), bytes, declared: limit.0.clone() })
    });
    limited.collect()
}

impl EmptyDir {
    /// The smallest of the node's allocatable memory, the pod's memory limit and `sizeLimit`.
    fn tmpfs_size(&self, context: &VolumeContext) -> i64 {
        let machine = i64::try_from(context.downward.memory).unwrap_or(i64::MAX);
        let pod_limit = pod_limits(&context.pod).memory;

        let quantities = [context.downward.allocatable.get("memory"), self.0.size_limit.as_ref()];
        let limits = quantities.into_iter().flatten().filter_map(|limit| limit.0.parse().ok()).map(Quantity::value);

        limits.chain(pod_limit).filter(|limit| *limit > 0).fold(machine, i64::min)
    }
}

impl Volume for EmptyDir {
    fn set_up(&self, context: &VolumeContext, _content: &Content) -> Result<PathBuf, VolumeError> {
        let dir = &context.dir;
        let disk = fault_disk::of_empty_dir(context);
        let created = match self.0.medium.as_deref() {
            None | Some("") => {
                if !dir.exists() {
                    fault_disk::create_if_requested(context, &disk)?;
                }
                ensure_dir(dir)?
            }
            Some("Memory") => ensure_tmpfs(dir, Some(self.tmpfs_size(context)))?,
            Some(medium) if medium == "HugePages" || medium.starts_with("HugePages-") => {
                ensure_hugetlbfs(dir, huge_page_size(medium, &context.pod)?)?
            }
            Some(other) => {
                return Err(InvalidVolume::Medium { medium: other.to_owned() }.into());
            }
        };

        // After creation, permissions are the pod's to change.
        if !created {
            return fault_disk::host_path(context, &disk, dir);
        }

        // Like the kubelet, keep the sticky bit that the kernel gives a tmpfs.
        let mut mode = if self.0.medium.as_deref() == Some("Memory") { 0o1777 } else { 0o777 };
        if let Some(group) = context.fs_group {
            chown(dir, None, Some(group)).map_err(|error| VolumeError::io(dir, error))?;
            mode |= 0o2000;
        }
        fs::set_permissions(dir, fs::Permissions::from_mode(mode)).map_err(|error| VolumeError::io(dir, error))?;

        fault_disk::host_path(context, &disk, dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn tmpfs_is_no_larger_than_allocatable_memory() {
        let mut context = crate::tests::volumes::context(Path::new("/pod"), "v");
        context.downward.memory = 8 << 30;
        context.downward.allocatable = serde_json::from_value(json!({"memory": "7Gi"})).unwrap();

        assert_eq!(EmptyDir(EmptyDirVolumeSource::default()).tmpfs_size(&context), 7 << 30);
    }

    #[test]
    fn huge_page_medium_must_select_one_size_of_the_pod() {
        let size = |medium: &str, limits: &Value| {
            let pod = json!({"spec": {"containers": [{"name": "c", "resources": {"limits": limits}}]}});
            huge_page_size(medium, &serde_json::from_value(pod).unwrap()).ok()
        };
        let one = json!({"hugepages-2Mi": "2Mi"});
        let two = json!({"hugepages-2Mi": "2Mi", "hugepages-1Gi": "1Gi"});
        assert_eq!((size("HugePages", &one), size("HugePages-1Gi", &two)), (Some(2 << 20), Some(1 << 30)));
        assert_eq!((size("HugePages", &two), size("HugePages-1Gi", &one)), (None, None));
    }
}
