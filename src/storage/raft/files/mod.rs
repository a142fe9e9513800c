//! File system traits for the files that a member writes itself, with real and simulated implementations.
//!
//! Members assume this crash (power loss) model, which a simulated disk may exploit:
//!
//! - Bytes written since a file's last [`File::sync_data`] may or may not persist, **independently for each sector of
//!   [`SECTOR`] bytes** and in any order. A sector is never torn. Synced bytes persist, even while adjacent bytes are
//!   being written.
//! - A creation, removal or rename may be undone until [`Files::sync_dir`] has returned, and an earlier one may be
//!   undone although a later one is not. A rename is atomic.
//! - A process crash alone loses nothing that was written.
//! - After a failed sync the state of earlier writes is unknown, and syncing again proves nothing.

pub mod checksummed;
mod direct;
mod lock;
mod real;
mod real_tree;
mod tree;

pub use lock::DirectoryLock;
pub use real::RealFiles;
pub use real_tree::RealTree;
pub use tree::Tree;

use std::io;
use std::sync::Arc;

/// The unit of atomic disk writes, in bytes.
pub const SECTOR: usize = 512;

/// The files of one directory. Names are plain file names.
pub trait Files: Send + Sync + 'static {
    /// The directory's path, for messages.
    fn display_path(&self) -> String;

    /// Locks the directory exclusively until the guard is dropped.
    ///
    /// # Errors
    ///
    /// The directory is already locked.
    fn lock(&self) -> io::Result<Lock>;

    /// Names of all files, sorted.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens a file that exists, for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Creates an empty file that does not exist yet.
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Renames a file, replacing any existing `to`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Unlinks a file. Open handles remain valid.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes the directory entries durable.
    fn sync_dir(&self) -> io::Result<()>;
}

/// The guard returned by [`Files::lock`].
pub type Lock = Box<dyn std::any::Any + Send + Sync>;

pub trait File: Send + Sync + 'static {
    fn size(&self) -> io::Result<u64>;

    /// Fills the buffer from `offset`. Fails with [`io::ErrorKind::UnexpectedEof`] if the file is too short.
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()>;

    /// Like [`File::read_at`], but never waits for the disk. Returns whether the buffer was filled.
    fn try_read_at(&self, _into: &mut [u8], _offset: u64) -> bool {
        false
    }

    /// Writes all bytes at this offset.
    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()>;

    /// Like [`File::write_at`] followed by [`File::sync_data`], but only these bytes are guaranteed to be durable.
    fn write_durably(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.write_at(from, offset)?;
        self.sync_data()
    }

    /// Preallocates and zeroes the whole file, so that syncing later writes within it needs no metadata update. Durable
    /// after [`File::sync_data`].
    fn allocate(&self, bytes: u64) -> io::Result<()>;

    /// Extends the file with zeroes to at least this size, and reserves the space. Unlike [`File::allocate`], it keeps the
    /// contents and need not write anything. Durable after [`File::sync_data`].
    fn reserve(&self, bytes: u64) -> io::Result<()> {
        let zeroes = [0; SECTOR];
        (self.size()?..bytes)
            .step_by(SECTOR)
            .try_for_each(|offset| self.write_at(&zeroes[..(bytes - offset).min(SECTOR as u64) as usize], offset))
    }

    /// Everything written before is durable when this returns.
    fn sync_data(&self) -> io::Result<()>;
}
