//! Lets the Raft log grow on a full disk, into files that were allocated while there was room.
//!
//! Space that is freed belongs to whoever writes first, and a pod that fills the disk is always first. So a file of the
//! reserve becomes a segment by a rename, and its blocks are never free. The master's quota keeps the reserve filled.

use crate::files::{File, Files, Lock};
use parking_lot::Mutex;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// In the store's directory. Each file in it that has a segment's size is allocated, synced and all zeros.
pub const LOG_RESERVE_DIR: &str = "reserve-log";

/// The log's directory, in which a new file that does not fit comes from the reserve.
pub(crate) struct FilesWithReserve {
    files: Arc<dyn Files>,
    data_dir: PathBuf,
}

impl FilesWithReserve {
    pub(crate) fn new(files: Arc<dyn Files>, data_dir: &Path) -> Self {
        Self { files, data_dir: data_dir.to_owned() }
    }
}

impl Files for FilesWithReserve {
    fn display_path(&self) -> String {
        self.files.display_path()
    }

    fn lock(&self) -> io::Result<Lock> {
        self.files.lock()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.files.list()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.files.open(name)
    }

    /// A lack of inodes shows only when the file is allocated, because that tells which size it needs.
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = match self.files.create(name) {
            Err(error) if error.kind() == ErrorKind::StorageFull => Err(error.to_string()),
            created => Ok(created?),
        };

        let files = Arc::clone(&self.files);
        Ok(Arc::new(NewFile { files, data_dir: self.data_dir.clone(), name: name.to_owned(), file: Mutex::new(file) }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.files.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files.remove(name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.files.sync_dir()
    }
}

struct NewFile {
    files: Arc<dyn Files>,
    data_dir: PathBuf,
    name: String,
    /// Or why there was no room to create it.
    file: Mutex<Result<Arc<dyn File>, String>>,
}

impl NewFile {
    fn file(&self) -> io::Result<Arc<dyn File>> {
        self.file.lock().clone().map_err(|message| io::Error::new(ErrorKind::StorageFull, message))
    }

    /// Returns whether a reserved file of this size has taken this one's place.
    fn take_reserved(&self, bytes: u64) -> bool {
        let target = self.data_dir.join("log").join(&self.name);
        let mut reserved = fs::read_dir(self.data_dir.join(LOG_RESERVE_DIR)).into_iter().flatten().flatten();

        reserved.any(|entry| {
            entry.metadata().is_ok_and(|metadata| metadata.len() == bytes) && fs::rename(entry.path(), &target).is_ok()
        })
    }
}

impl File for NewFile {
    fn size(&self) -> io::Result<u64> {
        self.file()?.size()
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.file()?.read_at(into, offset)
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.file()?.write_at(from, offset)
    }

    fn write_durably(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.file()?.write_durably(from, offset)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        match self.file().and_then(|file| file.allocate(bytes)) {
            Err(error) if error.kind() == ErrorKind::StorageFull && self.take_reserved(bytes) => {
                tracing::warn!(
                    file = self.name,
                    "the store's disk is full; the log continues in a file of its reserve"
                );
                *self.file.lock() = Ok(self.files.open(&self.name)?);
                Ok(())
            }
            allocated => allocated,
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file()?.sync_data()
    }
}
