//! The life cycle of a volume on its host.

use crate::connection::Connection;
use crate::error::{Context as _, Error};
use crate::ext4;
use crate::keeper::{self, KeeperCommand};
use crate::loop_device::LoopDevice;
use crate::store::BLOCK_SIZE;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, umount2};
use raftsman_sys as sys;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a loop device may outlast its mount. udev opens it after each change, and a new mount namespace briefly has a copy
/// of the mount. The kernel offers no wait for a lock with a deadline, hence the interval.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const RELEASE_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// A volume, named by a directory that holds its mount points and its keeper's socket, but none of its data.
///
/// The value has no state, so a restarted owner continues with a new one, in the same mount namespace. All methods block.
/// Except for [`Self::create`] and [`Self::remove`], they wait for the engine for as long as it takes; `remove` ends that
/// wait with an error.
#[derive(Debug, Clone)]
pub struct Volume {
    directory: PathBuf,
}

impl Volume {
    /// `directory` is absolute, and its parent exists.
    pub fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    pub fn mount_point(&self) -> PathBuf {
        self.directory.join("mount")
    }

    /// Whether [`Self::create`] has mounted the FUSE file, and nothing has unmounted it since. Never waits for the engine.
    pub fn exists(&self) -> bool {
        sys::is_mount_point(&self.device())
    }

    /// The FUSE file.
    fn device(&self) -> PathBuf {
        self.directory.join("device")
    }

    pub(crate) fn keeper_socket(&self) -> PathBuf {
        self.directory.join("keeper.sock")
    }

    pub(crate) fn engine_lock(&self) -> PathBuf {
        self.directory.join("engine.lock")
    }

    /// Mounts the FUSE file and starts its keeper, after which an engine can connect. After a failure, call [`Self::remove`].
    pub fn create(&self, keeper: &KeeperCommand) -> Result<(), Error> {
        match DirBuilder::new().mode(0o700).create(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                return Err(Error::Exists(self.directory.clone()));
            }
            result => result.context("create", &self.directory)?,
        }

        let device = self.device();
        for file in [&device, &self.engine_lock()] {
            File::create(file).context("create", file)?;
        }

        let connection = Connection::mount(&device).context("mount FUSE on", &device)?;
        keeper.start(&self.keeper_socket(), &connection).context("start the keeper of", &self.directory)
    }

    /// Creates the file system. Only the caller can know that the volume is new, so nothing else ever formats it.
    ///
    /// mkfs writes the first block last, so an interrupted call can be repeated, and a completed one cannot.
    pub fn format(&self) -> Result<(), Error> {
        let backing = self.lock_device()?;

        let mut first_block = [0; BLOCK_SIZE as usize];
        backing.read_exact_at(&mut first_block, 0).context("read", &self.device())?;
        if first_block.iter().any(|byte| *byte != 0) {
            return Err(Error::NotBlank(self.directory.clone()));
        }

        ext4::format(&self.attach(&backing)?.path).context("format", &self.device())
    }

    /// Mounts the file system at [`Self::mount_point`], unless it is mounted there.
    pub fn mount(&self) -> Result<(), Error> {
        self.mount_with(MsFlags::empty())
    }

    /// Like [`Self::mount`]. ext4 still writes to the store, to replay its journal.
    pub fn mount_read_only(&self) -> Result<(), Error> {
        self.mount_with(MsFlags::MS_RDONLY)
    }

    fn mount_with(&self, flags: MsFlags) -> Result<(), Error> {
        if self.open_root()?.is_some() {
            return Ok(());
        }

        let device = self.attach(&self.lock_device()?)?;
        let target = self.mount_point();
        DirBuilder::new().recursive(true).mode(0o700).create(&target).context("create", &target)?;

        ext4::mount(&device.path, &target, flags).context("mount ext4 on", &target)
    }

    /// Leaves a clean file system in the store, whose remaining mounts write nothing more, not even when they are unmounted.
    ///
    /// Fails while a file is open for writing.
    pub fn remount_read_only(&self) -> Result<(), Error> {
        let root = self.mounted_root()?;

        ext4::remount_read_only(&sys::proc_fd_path(&root)).context("remount", &self.mount_point())
    }

    /// Leaves a consistent file system in the store, and blocks its writers until [`Self::thaw`], even if the caller dies.
    ///
    /// If the mount namespace ends before the thaw, the kernel keeps the file system and its loop device.
    pub fn freeze(&self) -> Result<(), Error> {
        match sys::freeze_file_system(&self.mounted_root()?) {
            Err(error) if error.raw_os_error() == Some(Errno::EBUSY as i32) => Ok(()),
            result => result.context("freeze", &self.mount_point()),
        }
    }

    /// Does nothing unless the file system is mounted and frozen.
    pub fn thaw(&self) -> Result<(), Error> {
        let Some(root) = self.open_root()? else { return Ok(()) };

        match sys::thaw_file_system(&root) {
            Err(error) if error.raw_os_error() == Some(Errno::EINVAL as i32) => Ok(()),
            result => result.context("thaw", &self.mount_point()),
        }
    }

    /// Grows the mounted file system to the store's size.
    pub fn grow(&self) -> Result<(), Error> {
        let root = self.mounted_root()?;
        let size = self.refresh_size(&self.open_device()?)?;

        LoopDevice::under(&root)
            .and_then(|device| sys::refresh_loop_capacity(&device.file))
            .context("resize the loop device of", &self.directory)?;
        sys::grow_ext4(&root, size / BLOCK_SIZE).context("grow the file system at", &self.mount_point())
    }

    /// Flushes and unmounts the file system. Success means that no mount of it is left in any namespace.
    ///
    /// Call it once the pods' mounts are gone. It drops [`Self::mount_point`] even if it fails, so only the first call flushes.
    pub fn unmount(&self) -> Result<(), Error> {
        let target = self.mount_point();
        self.thaw()?;

        // umount(2) reports no write errors.
        let flushed = self.open_root()?.map_or(Ok(()), |root| sys::sync_file_system(&root));
        self.drop_mount()?;
        flushed.context("flush", &target)?;

        self.lock_device().map(drop)
    }

    /// Removes the mounts, the keeper and the directory, in whatever state they are, and never waits for the engine.
    ///
    /// Unless [`Self::unmount`] came first, this is a power cut: unsynced writes are lost. Remaining users get I/O errors, and
    /// the loop device disappears with the last of their mounts.
    pub fn remove(&self) -> Result<(), Error> {
        // A forced unmount aborts the FUSE connection, which ends every wait for the engine.
        let device = self.device();
        match umount2(&device, MntFlags::MNT_FORCE | MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
            Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => {}
            Err(error) => return Err(error).context("unmount", &device),
        }

        // A frozen file system would outlive its last mount.
        self.thaw()?;
        self.drop_mount()?;
        keeper::kill(&self.keeper_socket()).context("stop the keeper of", &self.directory)?;

        // By name, because a recursive removal could descend into a mount.
        for file in [device, self.keeper_socket(), self.engine_lock()] {
            ignore_missing(fs::remove_file(&file)).context("remove", &file)?;
        }
        ignore_missing(fs::remove_dir(&self.directory)).context("remove", &self.directory)
    }

    fn drop_mount(&self) -> Result<(), Error> {
        let target = self.mount_point();
        sys::detach(&target).context("unmount", &target)?;

        // This also drops the copies of the mount in other namespaces.
        ignore_missing(fs::remove_dir(&target)).context("remove", &target)
    }

    /// Returns `None` for a plain directory, because a freeze would then hit the host's file system.
    fn open_root(&self) -> Result<Option<File>, Error> {
        let target = self.mount_point();
        let root = match File::open(&target) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            root => root.context("open", &target)?,
        };

        Ok(sys::is_mount_point(&sys::proc_fd_path(&root)).then_some(root))
    }

    fn mounted_root(&self) -> Result<File, Error> {
        self.open_root()?.ok_or_else(|| Error::NotMounted(self.directory.clone()))
    }

    fn open_device(&self) -> Result<File, Error> {
        let device = self.device();
        if !sys::is_mount_point(&device) {
            return Err(Error::NoKeeper(self.directory.clone()));
        }

        File::options().read(true).write(true).open(&device).context("open", &device)
    }

    /// Two loop devices on one store would be two file systems with separate caches, which corrupt each other. A loop device
    /// keeps the lock of its file for as long as it is attached, whichever namespaces its mounts are in.
    fn lock_device(&self) -> Result<File, Error> {
        let backing = self.open_device()?;
        let deadline = Instant::now() + RELEASE_TIMEOUT;

        loop {
            match backing.try_lock() {
                Ok(()) => return Ok(backing),
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                    std::thread::sleep(RELEASE_CHECK_INTERVAL)
                }
                Err(TryLockError::WouldBlock) => return Err(Error::InUse(self.directory.clone())),
                Err(TryLockError::Error(error)) => return Err(error).context("lock", &self.device()),
            }
        }
    }

    /// A loop device takes the size that the kernel has cached for the file. That is zero at first, and stat(2) does not
    /// update it while a write is in flight, but a truncation to the true size does.
    fn refresh_size(&self, backing: &File) -> Result<u64, Error> {
        let size = backing.metadata().context("read the size of", &self.device())?.size();
        backing.set_len(size).context("update the size of", &self.device())?;

        Ok(size)
    }

    fn attach(&self, backing: &File) -> Result<LoopDevice, Error> {
        self.refresh_size(backing)?;
        LoopDevice::attach(backing).context("attach a loop device to", &self.device())
    }
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
