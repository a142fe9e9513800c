//! Loop devices that the kernel detaches by itself, so that no crash can leak one.

use crate::store::BLOCK_SIZE;
use raftsman_sys as sys;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// How often another process may take the free device first.
const MAX_ATTEMPTS: usize = 1000;

/// An open loop device. It stays attached while it is open or mounted.
pub(crate) struct LoopDevice {
    pub path: PathBuf,
    pub file: File,
}

impl LoopDevice {
    pub fn open_unused() -> io::Result<Self> {
        let number = sys::free_loop_device(&open_node(Path::new("/dev/loop-control"))?)?;
        let path = PathBuf::from(format!("/dev/loop{number}"));

        Ok(Self { file: open_node(&path)?, path })
    }

    /// The device shares `backing`'s open file description, and with it any lock.
    pub fn attach(backing: &File) -> io::Result<Self> {
        for _ in 0..MAX_ATTEMPTS {
            let device = Self::open_unused()?;
            match sys::configure_loop_device(&device.file, backing, BLOCK_SIZE as u32) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {}
                result => return result.and_then(|()| device.into_read_only()),
            }
        }

        Err(io::Error::other("every free loop device was taken by another process"))
    }

    /// Gives up write access, because some kernels refuse to mount a device that is open for writing.
    fn into_read_only(self) -> io::Result<Self> {
        Ok(Self { file: File::open(&self.path)?, path: self.path })
    }

    /// The device under the mounted file system that contains `file`.
    pub fn under(file: &File) -> io::Result<Self> {
        let number = file.metadata()?.dev();
        let link = format!("/sys/dev/block/{}:{}", nix::sys::stat::major(number), nix::sys::stat::minor(number));

        let target = fs::read_link(&link)?;
        let name = target.file_name().ok_or_else(|| io::Error::other(format!("{link} names no device")))?;
        let path = Path::new("/dev").join(name);

        // Read-only, because some kernels refuse to open a mounted device for writing.
        Ok(Self { file: File::open(&path)?, path })
    }
}

fn open_node(path: &Path) -> io::Result<File> {
    let opened = File::options().read(true).write(true).open(path);
    opened.map_err(|error| io::Error::new(error.kind(), format!("open {}: {error}", path.display())))
}
