//! The key-value engine interface. It is narrow so that the simulation can substitute its own.

use std::io;

/// Operations that can run on any thread, concurrently with writes. They fail once the database is closed. One
/// that fails with [`io::ErrorKind::StorageFull`] may be repeated.
pub(crate) struct Maintenance {
    /// Copies the database into a new directory below the same root. The copy has at least all earlier writes, and no
    /// partial batch.
    pub(crate) checkpoint: Box<CheckpointFn>,
    /// Rewrites the database so that no overwritten or deleted data remains in its files.
    pub(crate) compact: Box<dyn Fn() -> io::Result<()> + Send + Sync>,
    /// Like `compact`, but needs free space for only one copy, and leaves the work to a compaction that is due anyway.
    pub(crate) defragment: Box<dyn Fn() -> io::Result<()> + Send + Sync>,
}

/// Takes the name of the target directory.
type CheckpointFn = dyn Fn(&str) -> io::Result<()> + Send + Sync;

/// Called with each key and value; the scan continues while it returns `true`.
pub(crate) type ScanVisitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> io::Result<bool>;

/// Operations that are applied atomically.
pub(crate) trait Batch {
    /// Announces the approximate size of the batch, before its first operation.
    fn reserve(&mut self, _bytes: usize) {}
    fn put(&mut self, key: &[u8], value: &[u8]);
    fn delete(&mut self, key: &[u8]);
    /// Removes all keys of `from..to`.
    fn delete_range(&mut self, from: &[u8], to: &[u8]);
}

/// An open database. A crash leaves an earlier state that has everything flushed and no partial batch.
pub(crate) trait Engine: Send {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>>;

    /// Visits in order every key with `prefix`, starting at `from`, which must have that prefix.
    fn scan(&self, prefix: &[u8], from: &[u8], visit: ScanVisitor<'_>) -> io::Result<()>;

    /// Writes what `fill` puts into a batch. After [`io::ErrorKind::StorageFull`], none of it is written.
    fn write(&mut self, fill: &mut dyn FnMut(&mut dyn Batch) -> io::Result<()>) -> io::Result<()>;

    /// Everything written so far is on disk when this returns.
    fn flush(&mut self) -> io::Result<()>;

    /// Each maintenance operation flushes the database first.
    fn maintenance(&self) -> Maintenance;
}

/// Opens databases below one data directory.
pub(crate) trait EngineFactory: Send + Sync {
    /// Opens the database in a directory, or creates it.
    fn open(&self, name: &str) -> io::Result<Box<dyn Engine>>;

    /// Opens a checkpoint without modifying its directory.
    fn open_read_only(&self, name: &str) -> io::Result<Box<dyn Engine>>;
}
