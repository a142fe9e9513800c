//! An exclusive lock (flock) on the data directory.

use rustix::fs::{FlockOperation, flock};
use std::fs::File;
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

/// Holds the lock until it is dropped.
#[derive(Debug)]
pub struct DirectoryLock(#[allow(dead_code, reason = "closing the file releases the lock")] File);

impl DirectoryLock {
    /// Locks the directory, creating it if it is absent.
    ///
    /// # Errors
    ///
    /// Another process holds the lock, or the directory cannot be opened.
    pub fn acquire(path: &Path) -> io::Result<Self> {
        let with_path =
            |error: io::Error| io::Error::new(error.kind(), format!("data directory {}: {error}", path.display()));

        // The directory holds every Secret of the cluster.
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(with_path)?;
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700)).map_err(with_path)?;

        let directory = File::open(path).map_err(with_path)?;
        match flock(&directory, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self(directory)),
            Err(rustix::io::Errno::WOULDBLOCK) => Err(io::Error::new(
                io::ErrorKind::ResourceBusy,
                format!("data directory {} is in use by a running raftsman: stop it first", path.display()),
            )),
            Err(error) => Err(with_path(error.into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acquire_restricts_the_directory_to_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("store");
        std::fs::create_dir(&path).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        let _lock = DirectoryLock::acquire(&path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
    }
}
