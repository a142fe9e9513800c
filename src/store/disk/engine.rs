//! The key-value engine under the state: narrow, so that a simulation can put its own below the same code.

use std::io;

/// Works on a database from any thread and beside writes. All of it is an error once the database is closed.
pub(crate) struct Copier {
    /// Copies it into a directory below the same root that does not exist yet: at least what was written before, and no part of a
    /// batch.
    pub(crate) copy: Box<CopyTo>,
    /// Writes all of it anew: nothing is left in its files of what was overwritten or removed before.
    pub(crate) compact: Box<dyn Fn() -> io::Result<()> + Send + Sync>,
    /// Like `compact`, but needs free space for only one copy, and leaves the work to a compaction that is due anyway.
    pub(crate) defragment: Box<dyn Fn() -> io::Result<()> + Send + Sync>,
}

/// Copies a database into the directory of a name.
type CopyTo = dyn Fn(&str) -> io::Result<()> + Send + Sync;

/// What a scan does with each key and its value; it goes on while this says so.
pub(crate) type Each<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> io::Result<bool>;

/// Operations that are applied at once or not at all.
pub(crate) trait Batch {
    fn put(&mut self, key: &[u8], value: &[u8]);
    fn delete(&mut self, key: &[u8]);
    /// Removes all keys of `from..to`.
    fn delete_range(&mut self, from: &[u8], to: &[u8]);
}

/// An open database. A crash leaves some earlier moment of it, never part of a batch, and at least what was flushed.
pub(crate) trait Engine: Send {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>>;

    /// Every key that begins with `prefix`, in order, not before `from`, which begins with it too.
    fn scan(&self, prefix: &[u8], from: &[u8], each: Each<'_>) -> io::Result<()>;

    /// Writes what `fill` puts into a batch.
    fn write(&mut self, fill: &mut dyn FnMut(&mut dyn Batch) -> io::Result<()>) -> io::Result<()>;

    /// Everything written so far is on disk when this returns.
    fn flush(&mut self) -> io::Result<()>;

    /// What copies it, and more; all of that flushes it first.
    fn copier(&self) -> Copier;
}

/// Opens databases below one data directory.
pub(crate) trait Engines: Send + Sync {
    /// Opens the database in a directory, or creates it.
    fn open(&self, name: &str) -> io::Result<Box<dyn Engine>>;

    /// Opens a copy, and changes nothing in its directory.
    fn read(&self, name: &str) -> io::Result<Box<dyn Engine>>;
}
