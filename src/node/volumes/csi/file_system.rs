//! Decides whether the file system at a volume's publish target may be shut down: it must hold nothing but that volume.

use super::record::Record;
use super::volume::sha256_hex;
use raftsman_runtime::interface::FencedVolume;
use raftsman_sys::Mount;
use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// The file systems whose shutdown is known to stop all writes.
const SUPPORTED_TYPES: [&str; 2] = ["ext4", "xfs"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FileSystem {
    Exclusive(FencedVolume),
    /// It must not be shut down, for this reason.
    Unsuitable(String),
    /// It has already been shut down.
    ShutDown,
}

/// Resolves the symbolic links above a mount point, without accessing the mounted file system.
pub(super) fn resolve(target: &Path) -> io::Result<PathBuf> {
    match (target.parent(), target.file_name()) {
        (Some(parent), Some(name)) => Ok(fs::canonicalize(parent)?.join(name)),
        _ => Ok(target.to_owned()),
    }
}

/// Examines the file system at `target`. `users` are the volume's records, each with its pod's UID. Blocks.
pub(super) fn inspect(target: &Path, users: &[(String, Record)]) -> io::Result<FileSystem> {
    let mount_point = resolve(target)?;
    let table = Mount::all()?;
    let mount = match exclusive_mount(&table, &mount_point, users) {
        Ok(mount) => mount,
        Err(reason) => return Ok(FileSystem::Unsuitable(reason)),
    };

    if raftsman_sys::is_shut_down(&mount_point) {
        return Ok(FileSystem::ShutDown);
    }

    let device_number = fs::metadata(&mount_point)?.dev();
    Ok(match device_node(&mount.device, device_number) {
        Some(device) => FileSystem::Exclusive(FencedVolume { mount_point, device, device_number }),
        None => FileSystem::Unsuitable(format!("its block device {} was not found in /dev", mount.device)),
    })
}

/// Whether the same file system is mounted at both paths. Accesses neither of them.
pub(super) fn is_same(first: &Path, second: &Path) -> io::Result<bool> {
    let table = Mount::all()?;
    let device = |path: PathBuf| table.iter().rfind(|mount| mount.point == path).map(|mount| mount.device.as_str());
    let first = device(resolve(first)?);
    let second = device(resolve(second)?);
    Ok(first.is_some() && first == second)
}

/// The mount at `mount_point`, if it shows a whole file system that is mounted only for this volume.
fn exclusive_mount<'a>(
    table: &'a [Mount],
    mount_point: &Path,
    users: &[(String, Record)],
) -> Result<&'a Mount, String> {
    let mount = table.iter().rfind(|mount| mount.point == mount_point);
    let Some(mount) = mount.filter(|mount| mount.root == Path::new("/")) else {
        return Err("it is a directory, not a whole file system".to_owned());
    };

    if !SUPPORTED_TYPES.contains(&mount.fs_type.as_str()) {
        return Err(format!("its file system is {}, not ext4 or XFS", mount.fs_type));
    }

    match table.iter().find(|other| other.device == mount.device && !belongs_to_volume(&other.point, users)) {
        Some(other) => Err(format!("its file system is also mounted at {}", other.point.display())),
        None => Ok(mount),
    }
}

/// Whether a mount point is the volume's staging path, a publish target or a `subPath`. The prefix is ignored, because
/// a directory that is itself a bind mount shows the mounts below it twice.
fn belongs_to_volume(point: &Path, users: &[(String, Record)]) -> bool {
    let point = format!("{}/", point.display());
    users.iter().any(|(uid, record)| {
        let directories = [
            format!("/{}/{}/globalmount/", record.driver_name, sha256_hex(&[&record.volume_handle])),
            format!("/{uid}/volumes/kubernetes.io~csi/{}/mount/", record.volume),
            format!("/{uid}/subpaths/"),
        ];
        directories.iter().any(|directory| point.contains(directory))
    })
}

/// The node in `/dev` of the block device `MAJOR:MINOR`.
fn device_node(major_minor: &str, device_number: u64) -> Option<PathBuf> {
    let uevent = fs::read_to_string(format!("/sys/dev/block/{major_minor}/uevent")).ok()?;
    let path = Path::new("/dev").join(uevent.lines().find_map(|line| line.strip_prefix("DEVNAME="))?);
    let node = fs::metadata(&path).ok()?;
    (node.file_type().is_block_device() && node.rdev() == device_number).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: &str = "/k/pods/a/volumes/kubernetes.io~csi/pv/mount";

    fn mount(device: &str, root: &str, point: &str, fs_type: &str) -> Mount {
        Mount {
            device: device.to_owned(),
            root: root.into(),
            point: point.into(),
            fs_type: fs_type.to_owned(),
            ..Mount::default()
        }
    }

    #[test]
    fn only_a_whole_file_system_that_nothing_else_mounts_is_exclusive() {
        let record = Record {
            driver_name: "d".to_owned(),
            volume_handle: "h".to_owned(),
            volume: "pv".to_owned(),
            volume_lifecycle_mode: "Persistent".to_owned(),
            target_path: TARGET.into(),
            staging_path: None,
            fencing: None,
        };
        let users = [("a".to_owned(), record)];
        let staged = format!("/k/plugins/kubernetes.io/csi/d/{}/globalmount/h", sha256_hex(&["h"]));
        let own = || mount("8:16", "/", TARGET, "ext4");
        let other_volume = "/k/pods/a/volumes/kubernetes.io~csi/other/mount";

        for (mounts, expected) in [
            (vec![mount("8:16", "/", &staged, "ext4"), own()], None),
            (vec![own(), mount("8:16", "/sub", "/node/pods/a/subpaths/c/0", "ext4")], None),
            (vec![], Some("not a whole file system")),
            (vec![mount("8:1", "/srv/volumes/h", TARGET, "ext4")], Some("not a whole file system")),
            (vec![own(), mount("8:1", "/srv", TARGET, "ext4")], Some("not a whole file system")),
            (vec![mount("8:1", "/", TARGET, "ext4")], Some("also mounted at /")),
            (vec![own(), mount("8:16", "/", other_volume, "ext4")], Some("also mounted at /k/pods/a")),
            (vec![own(), mount("8:16", "/x", "/node/pods/b/subpaths/c/0", "ext4")], Some("also mounted at /node")),
            (vec![mount("0:50", "/", TARGET, "btrfs")], Some("is btrfs")),
        ] {
            let table: Vec<Mount> = [mount("8:1", "/", "/", "ext4")].into_iter().chain(mounts).collect();
            let reason = exclusive_mount(&table, Path::new(TARGET), &users).err();
            assert_eq!(reason.is_some(), expected.is_some(), "{reason:?}");
            assert!(reason.unwrap_or_default().contains(expected.unwrap_or_default()), "{expected:?}");
        }
    }
}
