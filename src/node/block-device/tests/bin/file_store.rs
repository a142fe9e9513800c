//! A block store in a file.

use bytes::Bytes;
use nix::fcntl::{FallocateFlags, fallocate};
use raftsman_node_block_device::{BLOCK_SIZE, BlockStore, MAX_IO_BYTES, StoreError};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// A file `fenced` or `stopped` beside the image makes every call fail with that error. With a file `dying`, the process kills
/// itself in its next write.
pub struct FileStore {
    image: File,
    directory: PathBuf,
}

impl FileStore {
    pub fn open(image: &Path) -> io::Result<Self> {
        Ok(Self { image: File::options().read(true).write(true).open(image)?, directory: image.with_file_name("") })
    }

    /// Yields, so that several requests are in flight.
    async fn begin(&self, offset: u64, length: u64) -> Result<(), StoreError> {
        assert!(
            offset.is_multiple_of(BLOCK_SIZE) && length.is_multiple_of(BLOCK_SIZE) && offset + length <= self.size()
        );
        tokio::task::yield_now().await;

        for (name, error) in [("fenced", StoreError::Fenced), ("stopped", StoreError::Stopped)] {
            if self.directory.join(name).exists() {
                return Err(error);
            }
        }
        Ok(())
    }
}

fn failed(error: impl ToString) -> StoreError {
    StoreError::Failed(error.to_string())
}

impl BlockStore for FileStore {
    fn size(&self) -> u64 {
        self.image.metadata().map_or(0, |metadata| metadata.len())
    }

    async fn read(&self, offset: u64, length: usize) -> Result<Bytes, StoreError> {
        assert!(length <= MAX_IO_BYTES);
        self.begin(offset, length as u64).await?;

        let mut data = vec![0; length];
        self.image.read_exact_at(&mut data, offset).map_err(failed)?;
        Ok(data.into())
    }

    async fn write(&self, offset: u64, data: Bytes) -> Result<(), StoreError> {
        assert!(data.len() <= MAX_IO_BYTES);
        self.begin(offset, data.len() as u64).await?;

        if std::fs::remove_file(self.directory.join("dying")).is_ok() {
            nix::sys::signal::raise(nix::sys::signal::SIGKILL).map_err(failed)?;
        }
        self.image.write_all_at(&data, offset).map_err(failed)
    }

    /// No test cuts the power of the machine.
    async fn flush(&self) -> Result<(), StoreError> {
        self.begin(0, 0).await
    }

    async fn discard(&self, offset: u64, length: u64) -> Result<(), StoreError> {
        self.begin(offset, length).await?;

        let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        fallocate(&self.image, flags, offset.cast_signed(), length.cast_signed()).map_err(failed)
    }
}
