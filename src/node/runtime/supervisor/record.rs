//! JSON records on disk, replaced atomically.

use crate::supervisor::spill;
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs;
use std::io;
use std::path::Path;

/// Where a record was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Placement {
    Disk,
    /// See [`spill`].
    Spilled,
}

/// Reads a record, or its spilled replacement; `None` if neither exists.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    // In this order, because a spilled record is removed only after it has reached the disk.
    let content = match fs::read(spill::location(path)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
            fs::read(path)
        }
        spilled => spilled,
    };

    match content {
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

/// Like [`write`], but spills the record if the disk is full. Every later write of the record must use this too.
pub(crate) fn write_or_spill<T: Serialize>(path: &Path, value: &T) -> io::Result<Placement> {
    let bytes = serde_json::to_vec(value)?;

    // Update a spilled record first, so that a crash cannot leave it older than the one on disk.
    let was_spilled = spill::location(path).exists();
    if was_spilled {
        spill::write(path, &bytes).map_err(with_path(&spill::location(path)))?;
    }

    match write(path, value) {
        Ok(()) => {
            spill::discard(path);
            Ok(Placement::Disk)
        }
        Err(_) if was_spilled => Ok(Placement::Spilled),
        Err(error) if spill::is_out_of_space(&error) => {
            spill::write(path, &bytes).map_err(with_path(&spill::location(path)))?;
            Ok(Placement::Spilled)
        }
        Err(error) => Err(error),
    }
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
