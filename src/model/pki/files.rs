//! Atomic writes of key and certificate files. Keys are readable by their owner only.

use crate::PkiError;
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use std::path::Path;

pub(crate) fn read(path: &Path) -> Result<String, PkiError> {
    std::fs::read_to_string(path).map_err(|error| PkiError::file(path, error))
}

/// Writes a file that only its owner may read.
pub fn write_private(path: &Path, content: &str) -> Result<(), PkiError> {
    write(path, content.as_bytes(), PRIVATE_MODE)
}

/// Writes a world-readable file.
pub fn write_public(path: &Path, content: &str) -> Result<(), PkiError> {
    write(path, content.as_bytes(), 0o644)
}

pub(crate) fn write(path: &Path, content: &[u8], mode: u32) -> Result<(), PkiError> {
    let failed = |error: std::io::Error| PkiError::file(path, error);
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent).map_err(failed)?;
    }

    // Losing a key in a power loss would also lose the data that it protects.
    atomic_file::write(path, content, mode, Durability::Durable).map_err(failed)
}
