//! A separate disk for each host: an ext4 image on a loop device, with a symlink to it in place of the host's
//! directory.
//!
//! The symlink keeps the mount out of the cluster's directory, so that a lost host does not lose its disk.

use crate::lab::shell::{run, try_run};
use anyhow::{Context, Result};
use raftsman_runtime::faults::disk;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Sparse, and large enough for a long run. Nodes also store images and containers.
const MASTER_BYTES: u64 = 768 << 20;
const NODE_BYTES: u64 = 3 << 30;
/// The host's subdirectory on the disk, so that cleanup of mounts below it does not touch the disk's own mount.
const HOST_SUBDIR: &str = "host";

/// The disks of a cluster's hosts.
#[derive(Debug, Clone)]
pub struct Disks {
    root: PathBuf,
}

impl Disks {
    pub fn new(cluster: &str) -> Self {
        Self { root: PathBuf::from("/var/lib/raftsman-disks").join(cluster) }
    }

    fn image(&self, host: &str) -> PathBuf {
        self.root.join(format!("{host}.img"))
    }

    /// The mount point of a host's disk.
    pub fn mount_point(&self, host: &str) -> PathBuf {
        self.root.join(host)
    }

    /// Whether the host has a disk.
    pub fn exists(&self, host: &str) -> bool {
        self.image(host).exists()
    }

    /// Whether `dir` is on the host's disk. A replaced host's directory may be elsewhere.
    pub fn holds(&self, host: &str, dir: &Path) -> bool {
        let device = |path: &Path| std::fs::metadata(path).ok().map(|file| file.dev());
        let dir_device = device(dir);
        dir_device.is_some() && dir_device == device(&self.mount_point(host))
    }

    /// Creates and mounts a disk, and makes `dir` a symlink to a directory on it.
    ///
    /// # Errors
    /// A system command fails.
    pub fn create(&self, host: &str, dir: &Path) -> Result<()> {
        let point = self.mount_point(host);
        std::fs::create_dir_all(&point)?;

        let image = self.image(host);
        let bytes = if host.starts_with('n') { NODE_BYTES } else { MASTER_BYTES };
        disk::format(&image, bytes).with_context(|| image.display().to_string())?;
        self.mount(host)?;

        let host_dir = point.join(HOST_SUBDIR);
        std::fs::create_dir(&host_dir).with_context(|| host_dir.display().to_string())?;
        if let Some(parent) = dir.parent() {
            std::fs::create_dir_all(parent)?;
        }
        std::os::unix::fs::symlink(&host_dir, dir).with_context(|| dir.display().to_string())
    }

    /// Mounts a disk on a new loop device. Pods may still hold the old mount, whose file system is shut down and stays
    /// so.
    ///
    /// # Errors
    /// A system command fails.
    pub fn mount(&self, host: &str) -> Result<()> {
        let device = run("losetup", &["-f", "--show", &text(&self.image(host))])?;
        run("mount", &["-o", "errors=remount-ro", device.trim(), &text(&self.mount_point(host))]).map(drop)
    }

    /// Unmounts a disk, which must not be in use. Its loop device is released when its last user is gone.
    ///
    /// # Errors
    /// A system command fails.
    pub fn unmount(&self, host: &str) -> Result<()> {
        let device = self.device(host)?;
        run("umount", &[&text(&self.mount_point(host))])?;
        // Pods of another cluster may also hold the old mount. Flush its pending writes now, so that they do not
        // overwrite those of the next mount.
        run("sync", &[&format!("/dev/{device}")])?;
        try_run("losetup", &["-d", &format!("/dev/{device}")]);
        Ok(())
    }

    /// The kernel's name of the disk's device: loopN.
    ///
    /// # Errors
    /// The disk is not mounted from a device.
    pub fn device(&self, host: &str) -> Result<String> {
        let source = run("findmnt", &["-n", "-o", "SOURCE", &text(&self.mount_point(host))])?;
        let name = source.trim().strip_prefix("/dev/").context("the disk is not mounted from a device")?;
        Ok(name.to_owned())
    }

    /// Shuts the file system down: every later call fails, and unsynced writes are lost.
    ///
    /// # Errors
    /// The ioctl fails.
    pub fn shut_down(&self, host: &str) -> Result<()> {
        Ok(disk::shut_down(&self.mount_point(host))?)
    }

    /// Triggers a file system error, so that the disk is remounted read-only.
    ///
    /// # Errors
    /// The error cannot be triggered.
    pub fn trigger_fs_error(&self, host: &str) -> Result<()> {
        let file = format!("/sys/fs/ext4/{}/trigger_fs_error", self.device(host)?);
        std::fs::write(&file, "1").context(file)
    }

    /// Flushes all writes to the disk.
    ///
    /// # Errors
    /// `sync` fails.
    pub fn sync(&self, host: &str) -> Result<()> {
        run("sync", &["-f", &text(&self.mount_point(host))]).map(drop)
    }

    /// Removes all disks.
    pub fn remove(&self) {
        for entry in std::fs::read_dir(&self.root).into_iter().flatten().flatten() {
            if entry.path().is_dir() {
                let point = text(&entry.path());
                try_run("fsfreeze", &["-u", &point]);
                try_run("umount", &["-l", &point]);
            } else {
                let devices = run("losetup", &["-n", "-O", "NAME", "-j", &text(&entry.path())]).unwrap_or_default();
                devices.lines().for_each(|device| try_run("losetup", &["-d", device.trim()]));
            }
        }

        // The images may be gone already.
        let _ = std::fs::remove_dir_all(&self.root);
    }
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holds_only_directories_on_the_disk() -> Result<()> {
        let scratch = tempfile::tempdir()?;
        let disks = Disks { root: scratch.path().join("disks") };
        std::fs::create_dir_all(disks.mount_point("m1"))?;
        let link = scratch.path().join("m1");
        std::os::unix::fs::symlink(disks.mount_point("m1"), &link)?;
        assert!(disks.holds("m1", &link));
        // Another file system, and a missing path.
        assert!(!disks.holds("m1", Path::new("/proc")) && !disks.holds("m1", &scratch.path().join("m2")));
        Ok(())
    }
}
