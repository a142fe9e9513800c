//! Lets faults hit a replicated volume, which has a file system of its own and so needs no fault disk.
//!
//! A mount that a fault has broken ends as it does after a revocation: its pod fails, and the next one mounts the volume
//! anew. The copies are not touched.

use raftsman_api::replicated::MOUNTS_DIR;
use raftsman_node_block_device::Volume;
use raftsman_sys::Mount;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// In the state directory: an empty file for each mount that fails on purpose, by which the next agent ends it.
const FAILING_DIR: &str = "failing-mounts";

/// A node's mount of a replicated volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FaultMount {
    directory: PathBuf,
}

/// The mounts of a pod, by volume name. It reads only the mount table, because the pod's other remote volumes may hang.
pub fn of_pod(state_dir: &Path, pod_dir: &Path) -> io::Result<BTreeMap<String, FaultMount>> {
    let table = Mount::all()?;
    let mounts_dir = state_dir.canonicalize()?.join(MOUNTS_DIR);

    Ok(find(&table, &mounts_dir, &pod_dir.canonicalize()?.join("remote")))
}

fn find(table: &[Mount], mounts_dir: &Path, remote_dir: &Path) -> BTreeMap<String, FaultMount> {
    let of_pod = table.iter().filter(|mount| mount.point.parent() == Some(remote_dir));

    of_pod
        .filter_map(|bound| {
            let source =
                table.iter().find(|mount| mount.device == bound.device && mount.point.starts_with(mounts_dir))?;
            let directory = source.point.parent()?.to_owned();
            Some((bound.point.file_name()?.to_str()?.to_owned(), FaultMount { directory }))
        })
        .collect()
}

impl FaultMount {
    pub fn mount_point(&self) -> PathBuf {
        self.volume().mount_point()
    }

    /// Loses the unsynced writes. The volume process then ends the lease of the mount's pod.
    pub fn cut(&self) -> io::Result<()> {
        self.volume().remove().map_err(io::Error::other)
    }

    /// Call it before the file system is shut down, which only a new mount undoes.
    pub fn cut_on_drop(&self, state_dir: &Path) -> io::Result<PendingCut> {
        let failing_dir = state_dir.join(FAILING_DIR);
        let marker = failing_dir.join(self.directory.file_name().unwrap_or_default());

        // Not synced, because no mount survives a reboot.
        fs::create_dir_all(failing_dir)?;
        File::create(&marker)?;

        Ok(PendingCut { mount: self.clone(), marker })
    }

    fn volume(&self) -> Volume {
        Volume::new(self.directory.clone())
    }
}

/// Dropping it blocks.
pub struct PendingCut {
    mount: FaultMount,
    marker: PathBuf,
}

impl Drop for PendingCut {
    fn drop(&mut self) {
        if let Err(error) = self.mount.cut().and_then(|()| fs::remove_file(&self.marker)) {
            tracing::warn!(%error, mount = %self.mount.directory.display(), "failed to end a volume fault");
        }
    }
}

/// Ends the mounts that an earlier agent has left failing.
pub fn end_stranded(state_dir: &Path) {
    for entry in fs::read_dir(state_dir.join(FAILING_DIR)).into_iter().flatten().flatten() {
        let mount = FaultMount { directory: state_dir.join(MOUNTS_DIR).join(entry.file_name()) };
        drop(PendingCut { mount, marker: entry.path() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pods_own_replicated_volumes_are_found() {
        let mount = |device: &str, point: &str| Mount {
            device: device.to_owned(),
            root: "/".into(),
            point: point.into(),
            fs_type: "ext4".to_owned(),
            ..Mount::default()
        };
        let table = [
            mount("7:1", "/mounts/pvc-a.1/mount"),
            mount("7:2", "/mounts/pvc-b.2/mount"),
            mount("7:1", "/pods/x/remote/data"),
            mount("7:2", "/pods/y/remote/data"),
            mount("8:0", "/"),
            mount("8:0", "/pods/x/remote/local"),
        ];

        let expected = [("data".to_owned(), FaultMount { directory: "/mounts/pvc-a.1".into() })];
        assert_eq!(find(&table, Path::new("/mounts"), Path::new("/pods/x/remote")), expected.into());
    }
}
