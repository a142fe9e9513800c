//! Atomic file replacement: write a temporary file in the same directory, then rename it over the destination.
//!
//! Readers see the old content or the new. The temporary file has its final mode (less the umask) from its creation, so
//! a secret is never readable by others. A symlink at either name is replaced, never followed.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// The mode of a file that only its owner may read.
pub const PRIVATE_MODE: u32 = 0o600;
/// The mode that [`File::create`] uses, which leaves the choice to the umask.
pub const DEFAULT_MODE: u32 = 0o666;

/// Whether a replacement survives a power loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// No fsync. After a power loss the file may be old, missing or empty.
    Volatile,
    /// The file is synced before the rename, but its directory is not. After a power loss the file may be old or, if it
    /// was new, missing, but never incomplete. For writes that a starting pod waits for.
    ContentOnly,
    /// The file is synced before the rename, and its directory after it.
    Durable,
}

/// Replaces `path` with `content`, through a temporary file named as in [`AtomicFile::create`].
///
/// # Errors
/// As for [`AtomicFile::commit`].
pub fn write(path: &Path, content: &[u8], mode: u32, durability: Durability) -> io::Result<()> {
    let pending = AtomicFile::create(path, mode)?;
    pending.file().write_all(content)?;
    pending.commit(durability)
}

/// Replaces `path` with `content`, through `temp_path` as in [`AtomicFile::create_via`].
///
/// # Errors
/// As for [`AtomicFile::commit`].
pub fn write_via(path: &Path, temp_path: &Path, content: &[u8], mode: u32, durability: Durability) -> io::Result<()> {
    let pending = AtomicFile::create_via(path, temp_path, mode)?;
    pending.file().write_all(content)?;
    pending.commit(durability)
}

/// A replacement in progress. Dropping it without a commit removes the temporary file.
#[derive(Debug)]
pub struct AtomicFile {
    file: File,
    temp: TempPath,
    path: PathBuf,
}

impl AtomicFile {
    /// Creates a temporary file named `.new-` and a random suffix, so several writers may replace `path` at once.
    pub fn create(path: &Path, mode: u32) -> io::Result<Self> {
        let temp = tempfile::Builder::new()
            .prefix(".new-")
            .permissions(Permissions::from_mode(mode))
            .tempfile_in(parent(path))?;
        let (file, temp_path) = temp.keep().map_err(|error| error.error)?;
        Ok(Self { file, temp: TempPath { path: temp_path, renamed: false }, path: path.to_owned() })
    }

    /// Creates the temporary file at `temp_path`, which must be in the directory of `path` and have only one writer at
    /// a time. With a fixed name, the next write removes what a crash left behind.
    pub fn create_via(path: &Path, temp_path: &Path, mode: u32) -> io::Result<Self> {
        // An existing file or link would keep its owner and mode. If its removal fails, so does the creation.
        let _ = fs::remove_file(temp_path);
        let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(temp_path)?;
        Ok(Self { file, temp: TempPath { path: temp_path.to_owned(), renamed: false }, path: path.to_owned() })
    }

    /// The temporary file, open for writing.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Renames the temporary file over the destination.
    ///
    /// # Errors
    /// An I/O error. The destination is then unchanged, unless only the directory's fsync failed.
    pub fn commit(self, durability: Durability) -> io::Result<()> {
        self.commit_with(durability, File::sync_all)
    }

    fn commit_with(self, durability: Durability, mut sync: impl FnMut(&File) -> io::Result<()>) -> io::Result<()> {
        let Self { file, mut temp, path } = self;
        if durability != Durability::Volatile {
            sync(&file)?;
        }
        drop(file);
        fs::rename(&temp.path, &path)?;
        temp.renamed = true;
        if durability == Durability::Durable {
            sync(&File::open(parent(&path))?)?;
        }
        Ok(())
    }
}

/// Removes the file on drop unless it was renamed.
#[derive(Debug)]
struct TempPath {
    path: PathBuf,
    renamed: bool,
}

impl Drop for TempPath {
    fn drop(&mut self) {
        if !self.renamed {
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode_of(file: &File) -> u32 {
        file.metadata().unwrap().permissions().mode() & 0o777
    }

    fn count_entries(dir: &Path) -> usize {
        fs::read_dir(dir).unwrap().count()
    }

    #[test]
    fn replaces_content_and_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        for durability in [Durability::Volatile, Durability::Durable] {
            write(&path, b"old and longer", DEFAULT_MODE, durability).unwrap();
            write(&path, b"new", PRIVATE_MODE, durability).unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"new");
            assert_eq!(mode_of(&File::open(&path).unwrap()), PRIVATE_MODE);
            assert_eq!(count_entries(dir.path()), 1);
        }
    }

    #[test]
    fn syncs_only_what_the_durability_requires() {
        let file_before_rename = ("file", false);
        let directory_after_rename = ("directory", true);

        for (durability, expected) in [
            (Durability::Volatile, vec![]),
            (Durability::ContentOnly, vec![file_before_rename]),
            (Durability::Durable, vec![file_before_rename, directory_after_rename]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("file");
            let mut synced = Vec::new();
            let record_sync = |file: &File| -> io::Result<()> {
                synced.push((if file.metadata()?.is_dir() { "directory" } else { "file" }, path.exists()));
                Ok(())
            };

            AtomicFile::create(&path, PRIVATE_MODE).unwrap().commit_with(durability, record_sync).unwrap();
            assert_eq!(synced, expected, "{durability:?}");
            assert!(path.exists());
        }
    }

    #[test]
    fn temporary_file_is_private_even_if_a_readable_one_was_left() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let temp_path = dir.path().join("file.new");
        fs::write(&temp_path, "left by a crash").unwrap();
        fs::set_permissions(&temp_path, Permissions::from_mode(0o644)).unwrap();
        assert_eq!(mode_of(AtomicFile::create_via(&path, &temp_path, PRIVATE_MODE).unwrap().file()), PRIVATE_MODE);
        assert_eq!(mode_of(AtomicFile::create(&path, PRIVATE_MODE).unwrap().file()), PRIVATE_MODE);
    }

    #[test]
    fn abandoned_or_failed_write_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let occupied = dir.path().join("directory");
        fs::write(&path, "old").unwrap();
        fs::create_dir(&occupied).unwrap();
        let pending = AtomicFile::create(&path, PRIVATE_MODE).unwrap();
        pending.file().write_all(b"half").unwrap();
        drop(pending);
        assert!(write(&occupied, b"new", PRIVATE_MODE, Durability::Volatile).is_err());
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(count_entries(dir.path()), 2);
    }

    #[test]
    fn symlinks_are_replaced_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let [path, temp_path, other] = ["file", "file.new", "other"].map(|name| dir.path().join(name));
        fs::write(&other, "unrelated").unwrap();
        std::os::unix::fs::symlink(&other, &path).unwrap();
        std::os::unix::fs::symlink(&other, &temp_path).unwrap();
        write_via(&path, &temp_path, b"new", PRIVATE_MODE, Durability::Durable).unwrap();
        assert_eq!(fs::read(&other).unwrap(), b"unrelated");
        assert_eq!(fs::read(&path).unwrap(), b"new");
    }

    #[test]
    fn bare_file_name_is_in_the_working_directory() {
        assert_eq!(parent(Path::new("file")), Path::new("."));
    }
}
