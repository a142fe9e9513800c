//! A log file with size-based rotation.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

pub(super) const MAX_FILE_BYTES: u64 = 10 << 20;
/// Including the current file.
const MAX_FILES: u32 = 5;

/// The path of the n-th newest rotated file.
pub(crate) fn rotated_path(path: &Path, n: u32) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{n}"));
    PathBuf::from(name)
}

/// The current file of a log.
#[derive(Debug)]
pub(super) struct LogFile {
    path: PathBuf,
    file: File,
    /// Identifies the file across a rotation.
    pub inode: u64,
    pub length: u64,
}

impl LogFile {
    /// Opens the file, creating it if necessary.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        let file = open_for_append(path)?;
        let metadata = file.metadata()?;
        Ok(Self { path: path.to_owned(), file, inode: metadata.ino(), length: metadata.len() })
    }

    pub(super) fn truncate(&mut self, length: u64) -> io::Result<()> {
        self.file.set_len(length)?;
        self.length = length;
        Ok(())
    }

    /// Whether appending `more` bytes requires a rotation.
    pub(super) fn would_overflow(&self, more: usize) -> bool {
        self.length > 0 && self.length + more as u64 > MAX_FILE_BYTES
    }

    /// Appends all of `bytes` or, on error, none.
    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if let Err(error) = self.file.write_all(bytes) {
            let _ = self.file.set_len(self.length);
            return Err(error);
        }
        self.length += bytes.len() as u64;
        Ok(())
    }

    /// Rotates the log. If interrupted at any point, the next call completes the rotation.
    pub(super) fn rotate(&mut self) -> io::Result<()> {
        let last = MAX_FILES - 1;
        // A gap in the numbers means that an interrupted rotation already renamed the files above it.
        let gap = (1..last).find(|n| !rotated_path(&self.path, *n).exists()).unwrap_or(last);
        for n in (1..gap).rev() {
            fs::rename(rotated_path(&self.path, n), rotated_path(&self.path, n + 1))?;
        }
        fs::rename(&self.path, rotated_path(&self.path, 1))?;
        *self = Self::open(&self.path)?;
        Ok(())
    }
}

fn open_for_append(path: &Path) -> io::Result<File> {
    // Not world-readable.
    OpenOptions::new().create(true).append(true).mode(0o640).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_five_files_and_resumes_interrupted_rotation() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        let content = |n: u32| fs::read_to_string(if n == 0 { path.clone() } else { rotated_path(&path, n) }).ok();

        let mut log = LogFile::open(&path).unwrap();
        for n in 0..7 {
            log.append(format!("{n}").as_bytes()).unwrap();
            log.rotate().unwrap();
        }

        let kept: Vec<_> = (0..6).map(content).collect();
        assert_eq!(
            kept,
            ["", "6", "5", "4", "3"].map(|text| Some(text.to_owned())).into_iter().chain([None]).collect::<Vec<_>>()
        );

        // Killed after the first rename of a rotation, and after the second.
        log.append(b"7").unwrap();
        fs::rename(rotated_path(&path, 3), rotated_path(&path, 4)).unwrap();
        fs::rename(rotated_path(&path, 2), rotated_path(&path, 3)).unwrap();

        let mut log = LogFile::open(&path).unwrap();
        log.rotate().unwrap();
        let kept: Vec<_> = (0..5).map(content).collect();
        assert_eq!(kept, ["", "7", "6", "5", "4"].map(|text| Some(text.to_owned())));
    }
}
