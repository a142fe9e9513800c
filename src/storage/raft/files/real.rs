//! [`Files`] on the real file system.

use super::direct::DirectWriter;
use super::{File, Files, Lock};
use rustix::fs::{FallocateFlags, FlockOperation, fallocate, flock};
use rustix::io::{ReadWriteFlags, preadv2};
use std::fs;
use std::io::{self, IoSliceMut};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Zeroes are written and synced in chunks of this size, so that a log write to the same disk waits for one chunk at
/// most.
const ZERO_CHUNK_BYTES: usize = 512 << 10;

/// The alignment for direct I/O.
const DIRECT_IO_ALIGNMENT: usize = 4096;

#[derive(Debug)]
pub struct RealFiles {
    path: PathBuf,
}

impl RealFiles {
    /// Opens a directory, creating it durably if it is absent.
    ///
    /// # Errors
    ///
    /// The path cannot be created or is not a directory.
    pub fn open(path: &Path) -> io::Result<Self> {
        if !path.is_dir() {
            fs::create_dir_all(path).map_err(|error| path_error(path, "create", &error))?;
            if let Some(parent) = path.parent() {
                fs::File::open(parent)
                    .and_then(|file| file.sync_all())
                    .map_err(|error| path_error(parent, "sync", &error))?;
            }
        }
        Ok(Self { path: path.to_owned() })
    }

    fn path_of(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

impl Files for RealFiles {
    fn display_path(&self) -> String {
        self.path.display().to_string()
    }

    fn lock(&self) -> io::Result<Lock> {
        let directory = fs::File::open(&self.path).map_err(|error| path_error(&self.path, "open", &error))?;
        match flock(&directory, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Box::new(LockGuard(directory))),
            Err(rustix::io::Errno::WOULDBLOCK) => {
                let text = format!("{} is in use by a running raftsman", self.path.display());
                Err(io::Error::new(io::ErrorKind::ResourceBusy, text))
            }
            Err(error) => Err(path_error(&self.path, "lock", &error.into())),
        }
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let failed = |error: io::Error| path_error(&self.path, "list", &error);
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(failed)? {
            // The store never creates non-UTF-8 names, so they are skipped.
            names.extend(entry.map_err(failed)?.file_name().into_string());
        }
        names.sort();
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let path = self.path_of(name);
        let file = fs::OpenOptions::new().read(true).write(true).open(&path);
        let file = file.map_err(|error| path_error(&path, "open", &error))?;
        Ok(Arc::new(RealFile { path, file, direct: DirectWriter::default() }))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let path = self.path_of(name);
        let file = fs::OpenOptions::new().read(true).write(true).create_new(true).open(&path);
        let file = file.map_err(|error| path_error(&path, "create", &error))?;
        Ok(Arc::new(RealFile { path, file, direct: DirectWriter::default() }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let path = self.path_of(from);
        fs::rename(&path, self.path_of(to)).map_err(|error| path_error(&path, "rename", &error))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path_of(name);
        fs::remove_file(&path).map_err(|error| path_error(&path, "remove", &error))
    }

    fn sync_dir(&self) -> io::Result<()> {
        sync(&self.path)
    }
}

pub(super) fn sync(directory: &Path) -> io::Result<()> {
    fs::File::open(directory).and_then(|file| file.sync_all()).map_err(|error| path_error(directory, "sync", &error))
}

/// Unlocks explicitly on drop, because a child process that is being spawned may hold a copy of the descriptor.
struct LockGuard(fs::File);

impl Drop for LockGuard {
    fn drop(&mut self) {
        if let Err(error) = flock(&self.0, FlockOperation::Unlock) {
            tracing::warn!(%error, "failed to unlock a directory; it stays locked until this process exits");
        }
    }
}

#[derive(Debug)]
struct RealFile {
    path: PathBuf,
    file: fs::File,
    direct: DirectWriter,
}

impl File for RealFile {
    fn size(&self) -> io::Result<u64> {
        self.file.metadata().map(|metadata| metadata.len()).map_err(|error| path_error(&self.path, "stat", &error))
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(into, offset).map_err(|error| path_error(&self.path, "read", &error))
    }

    fn try_read_at(&self, into: &mut [u8], offset: u64) -> bool {
        let length = into.len();
        preadv2(&self.file, &mut [IoSliceMut::new(into)], offset, ReadWriteFlags::NOWAIT) == Ok(length)
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(from, offset).map_err(|error| path_error(&self.path, "write", &error))
    }

    fn write_durably(&self, from: &[u8], offset: u64) -> io::Result<()> {
        let written = self.direct.write(&self.file, &self.path, from, offset);
        if written.map_err(|error| path_error(&self.path, "write", &error))? {
            return Ok(());
        }
        self.write_at(from, offset)?;
        self.sync_data()
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let failed = |error: io::Error| path_error(&self.path, "allocate", &error);

        self.file.set_len(0).map_err(failed)?;
        match fallocate(&self.file, FallocateFlags::empty(), 0, bytes) {
            // Without fallocate support, the writes below allocate the space.
            Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => {}
            Err(error) => return Err(failed(error.into())),
        }

        // Allocated extents count as unwritten until they are written: each first sync there would write metadata.
        let zeroes = vec![0; ZERO_CHUNK_BYTES + DIRECT_IO_ALIGNMENT];
        let zeroes = &zeroes[zeroes.as_ptr().align_offset(DIRECT_IO_ALIGNMENT).min(DIRECT_IO_ALIGNMENT)..];

        let mut offset = 0;
        while offset < bytes {
            let chunk_len = usize::try_from(bytes - offset).unwrap_or(ZERO_CHUNK_BYTES).min(ZERO_CHUNK_BYTES);
            self.write_durably(&zeroes[..chunk_len], offset)?;
            offset += chunk_len as u64;
        }

        Ok(())
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        // The file is not sparse. Some file systems ask for free space even for a range that is allocated already.
        let size = self.size()?;
        if bytes <= size {
            return Ok(());
        }

        fallocate(&self.file, FallocateFlags::empty(), size, bytes - size).map_err(|error| {
            // ext4 keeps what it allocated before it ran out of space, which would leave the disk full.
            if let Err(error) = self.file.set_len(size) {
                tracing::warn!(%error, path = %self.path.display(), "failed to free a partial reservation");
            }
            path_error(&self.path, "reserve space for", &error.into())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data().map_err(|error| path_error(&self.path, "sync", &error))
    }
}

/// Adds the operation and path to an error.
pub(super) fn path_error(path: &Path, operation: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot {operation} {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Readers see a durable write whether or not it bypassed the page cache.
    #[test]
    fn durable_write_is_visible_to_readers() {
        let directory = tempfile::tempdir().unwrap();
        let files = RealFiles::open(directory.path()).unwrap();
        let file = files.create("x").unwrap();
        file.allocate(16384).unwrap();

        let buffer: Vec<u8> = (0..16384u32).map(|n| (n % 251) as u8).collect();
        let begin = buffer.as_ptr().align_offset(4096);
        let mut expected = vec![0; 16384];
        for (from, to, length) in [(begin, 4096, 8192), (begin + 1, 512, 100), (begin, 8192, 4096), (3, 0, 4096)] {
            let mut actual = vec![0; 16384];
            file.read_at(&mut actual, 0).unwrap();
            assert_eq!(actual, expected);

            file.write_durably(&buffer[from..from + length], to as u64).unwrap();
            expected[to..to + length].copy_from_slice(&buffer[from..from + length]);
        }

        files.rename("x", "y").unwrap();
        let mut actual = vec![0; 16384];
        files.open("y").unwrap().read_at(&mut actual, 0).unwrap();
        assert_eq!(actual, expected);
    }

    #[test]
    fn files_are_created_filled_renamed_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let files = RealFiles::open(&directory.path().join("a/b")).unwrap();
        let file = files.create("x").unwrap();
        file.allocate(ZERO_CHUNK_BYTES as u64 + 5).unwrap();
        assert_eq!(file.size().unwrap(), ZERO_CHUNK_BYTES as u64 + 5);

        file.write_at(b"hello", ZERO_CHUNK_BYTES as u64).unwrap();
        file.sync_data().unwrap();

        files.create("y").unwrap();
        files.rename("x", "y").unwrap();
        files.sync_dir().unwrap();
        assert_eq!(files.list().unwrap(), ["y"]);

        let mut buffer = [1; 7];
        files.open("y").unwrap().read_at(&mut buffer, ZERO_CHUNK_BYTES as u64 - 2).unwrap();
        assert_eq!(&buffer, b"\0\0hello");

        let short = file.read_at(&mut buffer, ZERO_CHUNK_BYTES as u64).unwrap_err();
        assert_eq!(short.kind(), io::ErrorKind::UnexpectedEof);
        assert!(short.to_string().contains("a/b/x"), "{short}");
        assert_eq!(files.create("y").err().unwrap().kind(), io::ErrorKind::AlreadyExists);

        files.remove("y").unwrap();
        assert!(files.list().unwrap().is_empty());
        assert_eq!(files.open("y").err().unwrap().kind(), io::ErrorKind::NotFound);
    }
}
