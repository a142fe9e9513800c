//! JSON records on disk, replaced atomically.

use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs;
use std::io;
use std::path::Path;

/// Reads a record; `None` if the file does not exist.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("{}: {error}", path.display()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
    }
}

/// Writes and syncs a record, so that a power cut leaves the previous state or the new record, never a part of it.
pub(crate) fn write<T: Serialize>(path: &Path, value: &T) -> io::Result<()> {
    let bytes = serde_json::to_vec(value)?;
    atomic_file::write(path, &bytes, PRIVATE_MODE, Durability::ContentOnly).map_err(with_path(path))
}

/// Writes a record without fsync. For state that is valid only until the next reboot.
pub(crate) fn write_volatile<T: Serialize>(path: &Path, value: &T) -> io::Result<()> {
    let bytes = serde_json::to_vec(value)?;
    atomic_file::write(path, &bytes, PRIVATE_MODE, Durability::Volatile).map_err(with_path(path))
}

fn with_path(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("write {}: {error}", path.display()))
}

/// The kernel's unique ID for the current boot.
pub(crate) fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}
