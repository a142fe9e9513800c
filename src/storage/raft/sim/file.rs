//! Simulated files, as seen by one process of a machine.

use crate::files::{File, Files, Lock};
use crate::sim::disk::{DirChange, DirEntries, Inode};
use crate::sim::tree::DiskAccess;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;

pub(crate) struct SimFiles {
    pub(crate) access: DiskAccess,
    pub(crate) path: String,
    pub(crate) names: Arc<Mutex<DirEntries>>,
}

impl SimFiles {
    fn file(&self, name: &str, inode: Inode) -> Arc<dyn File> {
        Arc::new(SimFile { access: self.access.clone(), path: format!("{}/{name}", self.path), inode })
    }

    fn not_found(&self, name: &str) -> io::Error {
        io::Error::new(io::ErrorKind::NotFound, format!("{}/{name} does not exist", self.path))
    }
}

impl Files for SimFiles {
    fn display_path(&self) -> String {
        self.path.clone()
    }

    fn lock(&self) -> io::Result<Lock> {
        // A machine runs only one process at a time.
        self.access.read(&self.path)?;
        Ok(Box::new(()))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.access.read(&self.path)?;
        Ok(self.names.lock().current.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.access.read(&self.path)?;
        let inode = self.names.lock().current.get(name).cloned().ok_or_else(|| self.not_found(name))?;
        Ok(self.file(name, inode))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.access.write(&self.path, || {
            let mut names = self.names.lock();
            if names.current.contains_key(name) {
                let message = format!("{}/{name} exists already", self.path);
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, message));
            }
            self.access.check_space(&self.path)?;
            let inode = Inode::default();
            names.change(DirChange::Added(name.to_owned(), inode.clone()));
            Ok(self.file(name, inode))
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.access.write(&self.path, || {
            let mut names = self.names.lock();
            if !names.current.contains_key(from) {
                return Err(self.not_found(from));
            }
            names.change(DirChange::Renamed(from.to_owned(), to.to_owned()));
            Ok(())
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.access.write(&self.path, || {
            let mut names = self.names.lock();
            if !names.current.contains_key(name) {
                return Err(self.not_found(name));
            }
            names.change(DirChange::Removed(name.to_owned()));
            Ok(())
        })
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.access.sync(&self.path, || {
            self.names.lock().sync();
            Ok(())
        })
    }
}

struct SimFile {
    access: DiskAccess,
    path: String,
    inode: Inode,
}

impl File for SimFile {
    fn size(&self) -> io::Result<u64> {
        self.access.read(&self.path)?;
        Ok(self.inode.lock().len())
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.access.read(&self.path)?;
        let read = self.inode.lock().read(into, offset);
        read.map_err(|error| io::Error::new(error.kind(), format!("{}: read at offset {offset}: {error}", self.path)))
    }

    /// Every other read finds its data in the cache.
    fn try_read_at(&self, into: &mut [u8], offset: u64) -> bool {
        let is_cached = self.access.disk.lock().chance.percent(50);
        is_cached && !self.access.context.is_dead() && self.inode.lock().read(into, offset).is_ok()
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.access.write(&self.path, || {
            let mut content = self.inode.lock();
            if offset + from.len() as u64 > content.len() {
                self.access.check_space(&self.path)?;
            }
            content.write(from, offset);
            Ok(())
        })
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.access.write(&self.path, || {
            self.access.check_space(&self.path)?;
            self.inode.lock().reset(bytes);
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        let synced = self.access.sync(&self.path, || {
            self.inode.lock().sync();
            Ok(())
        });
        if synced.is_err() && !self.access.context.is_dead() && self.access.disk.lock().failed_sync_loses_writes {
            self.inode.lock().mark_clean();
        }

        synced
    }
}
