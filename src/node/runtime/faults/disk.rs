//! Disks that can fail on their own: ext4 images on loop devices.

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, Flock, FlockArg, fallocate};
use nix::sys::statvfs::statvfs;
use raftsman_sys as sys;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

/// Where disks are mounted in a pod's directory.
pub const POD_DIRECTORY: &str = "volumes/.fault-disks";

/// Without `noauto_da_alloc`, ext4 would hide a missing fsync before a rename.
const MOUNT_OPTIONS: &str = "loop,nodev,noinit_itable,noauto_da_alloc";

/// The share of the node's file system that new disks leave free, as the default eviction threshold demands.
const RESERVED_PERCENT: u64 = 5;

/// Held from the check of free space until the image is allocated.
static ALLOCATION: Mutex<()> = Mutex::new(());

/// Creates a sparse image with an empty file system.
pub fn format(image: &Path, bytes: u64) -> io::Result<()> {
    File::create(image)?.set_len(bytes)?;

    let options = ["-q", "-m0", "-E", "lazy_itable_init=1,lazy_journal_init=1,nodiscard"];
    run(Command::new("mkfs.ext4").args(options).arg(image))
}

/// Shuts a file system down: unsynced writes are lost, and every later call fails.
pub fn shut_down(mount_point: &Path) -> io::Result<()> {
    sys::shut_down_file_system(&open_root(mount_point)?)
}

/// Takes all free space until the returned file is closed. No data is written, so a sparse image stays small.
pub fn fill(mount_point: &Path) -> io::Result<File> {
    let root = open_root(mount_point)?;
    let ballast = tempfile::tempfile_in(sys::proc_fd_path(&root))?;

    // Pending writes reserve more space than they will use.
    sys::sync_file_system(&root)?;

    let mut offset = 0;
    let mut step = 1 << 30;
    while step >= 1024 {
        match fallocate(&ballast, FallocateFlags::empty(), offset, step) {
            Ok(()) => offset += step,
            Err(Errno::ENOSPC) => step /= 2,
            Err(error) => return Err(error.into()),
        }
    }

    Ok(ballast)
}

/// Refuses a plain directory, because the fault would then hit the host's file system.
fn open_root(mount_point: &Path) -> io::Result<File> {
    let root = File::open(mount_point)?;
    let parent = fs::metadata(mount_point.parent().unwrap_or(mount_point))?;
    if root.metadata()?.dev() == parent.dev() {
        return Err(io::Error::other(format!("no disk is mounted at {}", mount_point.display())));
    }

    Ok(root)
}

/// Reserves all blocks of an image, so that writes to it take no further space on the node.
fn allocate(image: &Path) -> io::Result<()> {
    let file = File::options().write(true).open(image)?;
    let length = i64::try_from(file.metadata()?.len()).map_err(io::Error::other)?;

    fallocate(&file, FallocateFlags::empty(), 0, length)
        .map_err(|error| io::Error::other(format!("failed to reserve space for the fault disk: {error}")))?;
    file.sync_all()
}

fn run(command: &mut Command) -> io::Result<()> {
    let problem = match command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };

    let program = command.get_program().to_string_lossy();
    Err(io::Error::other(format!("{program}: {problem}; a fault disk needs loop devices, ext4 and e2fsprogs")))
}

/// The directory with a volume's image and its mount point. Pods must have no access to it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Disk(pub PathBuf);

impl Disk {
    fn image(&self) -> PathBuf {
        self.0.join("image")
    }

    pub fn mount_point(&self) -> PathBuf {
        self.0.join("mount")
    }

    pub fn exists(&self) -> io::Result<bool> {
        self.image().try_exists()
    }

    /// The number of the loop device.
    pub fn device(&self) -> io::Result<u64> {
        Ok(open_root(&self.mount_point())?.metadata()?.dev())
    }

    /// Must be held to create or mount the disk.
    pub fn lock(&self) -> io::Result<File> {
        fs::create_dir_all(&self.0)?;
        sys::lock_exclusive(&self.0.join("lock"))
    }

    /// Makes [`Self::mount`] refuse to recover the disk while the result is held.
    pub fn prevent_recovery(&self) -> io::Result<Flock<File>> {
        Flock::lock(File::create(self.0.join("failed"))?, FlockArg::LockExclusiveNonblock)
            .map_err(|_| io::Error::other("the volume is failing because of an injected fault"))
    }

    pub fn create(&self, bytes: u64) -> io::Result<()> {
        let host = statvfs(self.0.as_path())?;
        let reserved_bytes = host.blocks().saturating_mul(host.fragment_size()) / 100 * RESERVED_PERCENT;

        // Recovery copies the image.
        self.replace_image(bytes.saturating_mul(2).saturating_add(reserved_bytes), |staged| format(staged, bytes))
    }

    /// Mounts the disk if necessary, and recovers it if it was shut down.
    pub fn mount(&self) -> io::Result<()> {
        let mount_point = self.mount_point();
        if !sys::is_shut_down(&mount_point) && !sys::is_mount_point(&mount_point) {
            self.attach()?;
        }
        if !sys::is_shut_down(&mount_point) {
            return Ok(());
        }

        // The old file system lasts while any mount namespace has it. On a copy, its late writes can do no harm.
        let _recovering = self.prevent_recovery()?;
        let image = self.image();
        self.replace_image(fs::metadata(&image)?.len(), |staged| {
            run(Command::new("cp").arg("--sparse=always").arg(&image).arg(staged))
        })?;

        // Removing the mount point also unmounts it in other namespaces.
        sys::detach(&mount_point)?;
        fs::remove_dir(&mount_point)?;
        self.attach()
    }

    /// Deletes the disk with its data, if it exists.
    pub fn remove(&self) -> io::Result<()> {
        if !self.0.try_exists()? {
            return Ok(());
        }

        sys::detach(&self.mount_point())?;
        fs::remove_dir_all(&self.0)
    }

    fn attach(&self) -> io::Result<()> {
        fs::create_dir_all(self.mount_point())?;
        run(Command::new("mount").args(["-t", "ext4", "-o", MOUNT_OPTIONS]).arg(self.image()).arg(self.mount_point()))
    }

    fn replace_image(&self, needed_bytes: u64, write: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let _allocating = ALLOCATION.lock().unwrap_or_else(PoisonError::into_inner);
        let host = statvfs(self.0.as_path())?;
        if host.blocks_available().saturating_mul(host.fragment_size()) < needed_bytes {
            return Err(io::Error::other(format!("the fault disk needs {} MiB free on the node", needed_bytes >> 20)));
        }

        let staged = self.0.join("image.new");
        if let Err(error) = write(&staged).and_then(|()| allocate(&staged)) {
            let _ = fs::remove_file(&staged);
            return Err(error);
        }

        fs::rename(&staged, self.image())?;
        self.0.ancestors().take(3).try_for_each(|directory| File::open(directory)?.sync_all())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_takes_its_whole_size_or_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk(directory.path().to_owned());
        assert!(disk.create(u64::MAX).unwrap_err().to_string().contains("free on the node"));

        disk.replace_image(0, |staged| File::create(staged)?.set_len(1 << 20)).unwrap();
        assert!(fs::metadata(disk.image()).unwrap().blocks() * 512 >= 1 << 20);
    }

    #[test]
    fn plain_directory_is_not_taken_for_a_disk() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk(directory.path().to_owned());
        fs::create_dir(disk.mount_point()).unwrap();

        assert!(disk.device().unwrap_err().to_string().contains("no disk is mounted"));
    }
}
