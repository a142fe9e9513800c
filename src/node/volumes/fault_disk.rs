//! Puts a volume on a [`Disk`] of its own, so that faults can hit it and nothing else.
//!
//! `volumes/.fault-disks/VOLUME` in the pod's directory holds `disk`, a symlink to the disk, and `data`, the bind mount that
//! containers get.

use crate::{HostError, InvalidVolume, VolumeContext, VolumeError, VolumeHost};
use raftsman_api::faults::DISK_ANNOTATION;
use raftsman_node_host::pod_volume_dir;
use raftsman_node_objects::pod::huge_pages::parse_bytes;
use raftsman_runtime::faults::disk::{Disk, POD_DIRECTORY};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::{Path, PathBuf};

const LINK: &str = "disk";
/// Also the volume's directory on the disk, which hides `lost+found`.
const DATA: &str = "data";
const SIZES: RangeInclusive<u64> = (16 << 20)..=(16 << 30);

/// The disk that a local-path volume may have.
pub(crate) fn of_local_path(host: &VolumeHost, handle: &str) -> Disk {
    Disk(host.local_path_dir.with_file_name("fault-disks").join(handle))
}

/// Mounts a local-path volume's disk, if it has one, and makes `dir` a symlink to its files. Without the disk the link
/// dangles, so no release takes the volume for an empty one.
pub(crate) fn link_local_path(disk: &Disk, dir: &Path) -> io::Result<()> {
    if !disk.exists()? {
        return Ok(());
    }

    let _lock = disk.lock()?;
    disk.mount()?;
    if is_linked(disk, dir) {
        return Ok(());
    }

    let data = disk.mount_point().join(DATA);
    crate::local_path::create(&data)?;

    let parent = dir.parent().unwrap_or(dir);
    fs::create_dir_all(parent)?;
    symlink(&data, dir)?;
    File::open(parent)?.sync_all()
}

/// Removes the symlink of [`link_local_path`], and nothing else.
pub(crate) fn unlink_local_path(disk: &Disk, dir: &Path) -> io::Result<()> {
    if is_linked(disk, dir) { fs::remove_file(dir) } else { Ok(()) }
}

fn is_linked(disk: &Disk, dir: &Path) -> bool {
    fs::read_link(dir).is_ok_and(|target| target == disk.mount_point().join(DATA))
}

/// The disk that an `emptyDir` may have. It is deleted with the pod's directory.
pub(crate) fn of_empty_dir(context: &VolumeContext) -> Disk {
    Disk(entry_of(context).join("empty-dir"))
}

/// The disks of a pod, by volume name.
pub fn of_pod(pod_dir: &Path) -> BTreeMap<String, Disk> {
    let entries = fs::read_dir(pod_dir.join(POD_DIRECTORY)).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.file_name().into_string().ok()?, linked_disk(&entry.path())?))).collect()
}

/// Where the files of an `emptyDir` are, with or without a disk.
pub fn empty_dir_path(pod_dir: &Path, volume: &str) -> PathBuf {
    let entry = pod_dir.join(POD_DIRECTORY).join(volume);
    if linked_disk(&entry).is_some() { entry.join(DATA) } else { pod_volume_dir(pod_dir, volume) }
}

/// The paths of the volumes in a pod's directory. A disk counts by its files, because its image is fully allocated.
pub(crate) fn volume_paths(pod_dir: &Path) -> Vec<PathBuf> {
    let volumes = pod_dir.join("volumes");
    let disks = pod_dir.join(POD_DIRECTORY);
    if !disks.exists() {
        return vec![volumes];
    }

    let entries = fs::read_dir(volumes).into_iter().flatten().flatten().filter(|entry| entry.path() != disks);
    entries.map(|entry| empty_dir_path(pod_dir, &entry.file_name().to_string_lossy())).collect()
}

fn linked_disk(entry: &Path) -> Option<Disk> {
    fs::read_link(entry.join(LINK)).ok().map(Disk)
}

fn entry_of(context: &VolumeContext) -> PathBuf {
    let pod_dir = context.dir.ancestors().nth(2).unwrap_or(&context.dir);
    pod_dir.join(POD_DIRECTORY).join(context.dir.file_name().unwrap_or_default())
}

/// Gives a volume whose directory is about to be created a disk, if its pod asks for one.
pub(crate) fn create_if_requested(context: &VolumeContext, disk: &Disk) -> Result<(), VolumeError> {
    let annotations = context.pod.metadata.annotations.as_ref();
    let Some(size) = annotations.and_then(|annotations| annotations.get(DISK_ANNOTATION)) else { return Ok(()) };
    if !context.host.allows_faults {
        // A request for a volume fault reports this.
        return Ok(());
    }

    let bytes = parse_bytes(size).filter(|bytes| SIZES.contains(bytes));
    let bytes = bytes.ok_or_else(|| InvalidVolume::FaultDiskSize { size: size.to_owned() })?;

    let failed = |error: io::Error| VolumeError::io(&disk.0, error);
    let _lock = disk.lock().map_err(failed)?;
    if disk.exists().map_err(failed)? {
        return Ok(());
    }
    disk.create(bytes).map_err(failed)
}

/// The host path of a volume: on its disk if it has one, whatever the pod asks for, and otherwise `plain`.
pub(crate) fn host_path(context: &VolumeContext, disk: &Disk, plain: &Path) -> Result<PathBuf, VolumeError> {
    let failed = |error: io::Error| VolumeError::io(&disk.0, error);
    let entry = entry_of(context);
    if !disk.exists().map_err(failed)? {
        return match linked_disk(&entry) {
            Some(_) => Err(HostError::FaultDiskMissing { path: disk.0.clone() }.into()),
            None => Ok(plain.to_owned()),
        };
    }

    attach(disk, &entry, plain).map_err(failed)?;
    Ok(entry.join(DATA))
}

/// Before a container starts: recovers the volume's disk, if it has one that a fault has shut down.
pub(crate) fn recover(pod_dir: &Path, volume: &str) -> Result<(), VolumeError> {
    let entry = pod_dir.join(POD_DIRECTORY).join(volume);
    let Some(disk) = linked_disk(&entry) else { return Ok(()) };

    let failed = |source| VolumeError::from(HostError::FaultDiskRecovery { volume: volume.to_owned(), source });
    let _lock = disk.lock().map_err(failed)?;
    disk.mount().and_then(|()| bind(&disk, &entry)).map_err(failed)
}

fn attach(disk: &Disk, entry: &Path, plain: &Path) -> io::Result<()> {
    let _lock = disk.lock()?;
    disk.mount()?;

    let data = disk.mount_point().join(DATA);
    if !data.try_exists()? {
        let template = fs::metadata(plain)?;
        let staged = data.with_extension("new");
        fs::create_dir_all(&staged)?;
        chown(&staged, None, Some(template.gid()))?;
        fs::set_permissions(&staged, template.permissions())?;

        fs::rename(&staged, &data)?;
        raftsman_sys::sync_file_system(&File::open(&data)?)?;
    }

    bind(disk, entry)?;
    if linked_disk(entry).is_none() {
        symlink(&disk.0, entry.join(LINK))?;
    }
    Ok(())
}

fn bind(disk: &Disk, entry: &Path) -> io::Result<()> {
    let target = entry.join(DATA);
    let device = disk.device()?;
    if fs::metadata(&target).is_ok_and(|bound| bound.dev() == device) {
        return Ok(());
    }

    raftsman_runtime::mount_subpath(&disk.mount_point(), Path::new(DATA), &target)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local_path::create;

    #[test]
    fn link_to_a_lost_disk_blocks_a_new_volume_until_it_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let disk = Disk(root.path().join("disk"));
        let dir = root.path().join("volume");
        symlink(disk.mount_point().join(DATA), &dir).unwrap();

        link_local_path(&disk, &dir).unwrap();
        unlink_local_path(&Disk(root.path().join("other")), &dir).unwrap();
        assert!(create(&dir).is_err());

        unlink_local_path(&disk, &dir).unwrap();
        create(&dir).unwrap();
    }
}
