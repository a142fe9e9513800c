//! The [`Tree`] trait: a member's data directory and its subdirectories.

use super::Files;
use std::io;
use std::sync::Arc;

/// The directories below one root, addressed by relative paths with `/`.
///
/// Crash model: until [`Tree::sync`] of the parent, a crash may undo creations, removals and renames of directories,
/// newest first.
pub trait Tree: Send + Sync + 'static {
    /// The root's path, for messages.
    fn display_path(&self) -> String;

    /// Opens a directory, creating it and its parents durably if absent.
    ///
    /// # Errors
    ///
    /// The path cannot be created or is not a directory.
    fn directory(&self, name: &str) -> io::Result<Arc<dyn Files>>;

    /// Whether the directory exists.
    ///
    /// # Errors
    ///
    /// Its existence cannot be determined.
    fn exists(&self, name: &str) -> io::Result<bool>;

    /// Renames a directory.
    ///
    /// # Errors
    ///
    /// `from` is absent or `to` exists.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a directory recursively. Succeeds if it is absent.
    ///
    /// # Errors
    ///
    /// An entry cannot be removed.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Hard-links an immutable file into another directory.
    ///
    /// # Errors
    ///
    /// The file is absent or the target exists.
    fn link(&self, file: &str, from: &str, to: &str) -> io::Result<()>;

    /// The total size of the files in and below a directory; 0 if it is absent. Files that change concurrently may or
    /// may not be counted.
    ///
    /// # Errors
    ///
    /// An entry cannot be read.
    fn total_bytes(&self, name: &str) -> io::Result<u64>;

    /// Makes the entries of a directory durable; `""` is the root.
    ///
    /// # Errors
    ///
    /// The directory is absent, or the disk fails.
    fn sync(&self, name: &str) -> io::Result<()>;
}
