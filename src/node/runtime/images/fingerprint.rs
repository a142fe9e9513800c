//! Layer fingerprints: detect unpacked layers that have lost files or were cut short by a power failure.

use serde::{Deserialize, Serialize};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// A summary of a directory tree that can be computed without reading file content.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    /// Number of files, directories and links.
    entries: u64,
    /// Total size of all regular files.
    bytes: u64,
}

impl Fingerprint {
    pub(crate) fn compute(directory: &Path) -> io::Result<Self> {
        let mut fingerprint = Self::default();
        for entry in std::fs::read_dir(directory)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            fingerprint.entries += 1;
            if metadata.is_dir() {
                let subtree = Self::compute(&entry.path())?;
                fingerprint.entries += subtree.entries;
                fingerprint.bytes += subtree.bytes;
            } else if metadata.is_file() {
                fingerprint.bytes += metadata.size();
            }
        }

        Ok(fingerprint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn detects_missing_or_truncated_files() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("bin")).unwrap();
        fs::write(dir.path().join("bin/sh"), "program").unwrap();
        std::os::unix::fs::symlink("sh", dir.path().join("bin/ash")).unwrap();
        let intact = Fingerprint::compute(dir.path()).unwrap();
        assert_eq!(intact, Fingerprint { entries: 3, bytes: 7 });
        fs::write(dir.path().join("bin/sh"), "").unwrap();
        assert_ne!(Fingerprint::compute(dir.path()).unwrap(), intact, "as after a power cut");
        fs::write(dir.path().join("bin/sh"), "program").unwrap();
        fs::remove_file(dir.path().join("bin/ash")).unwrap();
        assert_ne!(Fingerprint::compute(dir.path()).unwrap(), intact);
    }
}
