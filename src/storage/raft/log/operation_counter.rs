//! Counts completed file operations, to distinguish a hung disk from a slow one.

use crate::files::{File, Files, Lock};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counter of completed operations on any thread. Clones share the count.
#[derive(Clone, Default)]
pub struct OperationCounter(Arc<AtomicU64>);

impl OperationCounter {
    /// Wraps `files` so that their operations are counted.
    pub fn track(&self, files: Arc<dyn Files>) -> Arc<dyn Files> {
        Arc::new(Counted(files, self.clone()))
    }

    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }

    pub fn increment(&self) {
        self.0.fetch_add(1, Ordering::Release);
    }

    fn record<T>(&self, result: T) -> T {
        self.increment();
        result
    }

    fn track_file(&self, file: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(Counted(file, self.clone()))
    }
}

struct Counted<T: ?Sized>(Arc<T>, OperationCounter);

impl Files for Counted<dyn Files> {
    fn display_path(&self) -> String {
        self.0.display_path()
    }

    fn lock(&self) -> io::Result<Lock> {
        self.0.lock()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.0.open(name).map(|file| self.1.track_file(file))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.1.record(self.0.create(name)).map(|file| self.1.track_file(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.1.record(self.0.rename(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.1.record(self.0.remove(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.1.record(self.0.sync_dir())
    }
}

impl File for Counted<dyn File> {
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(into, offset)
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.1.record(self.0.write_at(from, offset))
    }

    fn write_durably(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.1.record(self.0.write_durably(from, offset))
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.1.record(self.0.allocate(bytes))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.1.record(self.0.sync_data())
    }
}
