//! A data directory on a simulated disk, as seen by one process.

use crate::files::{Files, Tree};
use crate::rt::Context;
use crate::sim::Crash;
use crate::sim::disk::{DirChange, DirEntries, SimDisk};
use crate::sim::file::SimFiles;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// A process's access to its disk, valid until the process is killed.
#[derive(Clone)]
pub struct DiskAccess {
    pub disk: Arc<Mutex<SimDisk>>,
    pub context: Arc<Context>,
}

impl DiskAccess {
    pub fn read(&self, path: &str) -> io::Result<()> {
        if self.context.is_dead() {
            return Err(machine_off(path));
        }
        let cost = self.disk.lock().faults.read;
        self.context.add_io_time(cost);
        Ok(())
    }

    /// Fails if the disk is full.
    pub fn check_space(&self, path: &str) -> io::Result<()> {
        self.disk.lock().check_space(path)
    }

    /// Performs a write, which a power loss during it may undo.
    pub fn write<T>(&self, path: &str, write: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let cost = self.disk.lock().faults.write;
        let power_fails = self.begin(path, cost)?;
        let written = write();
        if power_fails { self.power_loss(path) } else { written }
    }

    /// Performs a sync, which a power loss during it prevents.
    pub fn sync<T>(&self, path: &str, sync: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let cost = self.disk.lock().faults.sync;
        if self.begin(path, cost)? { self.power_loss(path) } else { sync() }
    }

    /// Counts an operation and injects faults. Returns whether the power fails now.
    fn begin(&self, path: &str, cost: Duration) -> io::Result<bool> {
        if self.context.is_dead() {
            return Err(machine_off(path));
        }

        self.context.add_io_time(cost);
        let mut disk = self.disk.lock();
        disk.operations += 1;

        let faults = disk.faults;
        let random = faults.error_ppm > 0 && disk.chance.millionths(faults.error_ppm);
        if random || faults.error_at == Some(disk.operations) {
            return Err(io::Error::other(format!("{path}: input/output error")));
        }

        let random = faults.power_loss_ppm > 0 && disk.chance.millionths(faults.power_loss_ppm);
        Ok(random || faults.power_loss_at == Some(disk.operations))
    }

    fn power_loss<T>(&self, path: &str) -> io::Result<T> {
        self.context.kill();
        self.disk.lock().crash(Crash::Power);
        Err(io::Error::other(format!("{path}: power loss")))
    }
}

fn machine_off(path: &str) -> io::Error {
    io::Error::other(format!("{path}: the machine is off"))
}

pub struct SimTree {
    pub access: DiskAccess,
    pub root: String,
}

impl SimTree {
    fn entries(&self, name: &str) -> io::Result<Arc<Mutex<DirEntries>>> {
        self.access.disk.lock().directories.get(name).cloned().ok_or_else(|| self.not_found(name, "does not exist"))
    }

    fn not_found(&self, name: &str, problem: &str) -> io::Error {
        io::Error::new(io::ErrorKind::NotFound, format!("{}/{name} {problem}", self.root))
    }
}

impl Tree for SimTree {
    fn display_path(&self) -> String {
        self.root.clone()
    }

    fn directory(&self, name: &str) -> io::Result<Arc<dyn Files>> {
        let path = format!("{}/{name}", self.root);
        let entries = self.access.write(&path, || {
            let mut disk = self.access.disk.lock();
            if let Some(existing) = disk.directories.get(name) {
                return Ok(existing.clone());
            }
            disk.check_space(&path)?;
            Ok(disk.add_directory(name))
        })?;
        Ok(Arc::new(SimFiles { access: self.access.clone(), path, names: entries }))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        self.access.read(name)?;
        let prefix = format!("{name}/");
        let disk = self.access.disk.lock();
        Ok(disk.directories.keys().any(|existing| existing == name || existing.starts_with(&prefix)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.access.write(from, || {
            let mut disk = self.access.disk.lock();
            if disk.directories.contains_key(to) {
                return Err(self.not_found(to, "exists already"));
            }
            disk.checkpoint();
            let existing = disk.directories.remove(from).ok_or_else(|| self.not_found(from, "does not exist"))?;
            disk.directories.insert(to.to_owned(), existing);
            Ok(())
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.access.write(name, || {
            let prefix = format!("{name}/");
            let mut disk = self.access.disk.lock();
            disk.checkpoint();
            disk.directories.retain(|existing, _| existing != name && !existing.starts_with(&prefix));
            Ok(())
        })
    }

    fn link(&self, file: &str, from: &str, to: &str) -> io::Result<()> {
        self.access.write(from, || {
            let source = self.entries(from)?;
            let target = self.entries(to)?;
            let inode = source.lock().current.get(file).cloned();
            let inode = inode.ok_or_else(|| self.not_found(&format!("{from}/{file}"), "does not exist"))?;
            target.lock().change(DirChange::Added(file.to_owned(), inode));
            Ok(())
        })
    }

    fn total_bytes(&self, name: &str) -> io::Result<u64> {
        self.access.read(name)?;
        let prefix = format!("{name}/");
        let disk = self.access.disk.lock();
        let directories =
            disk.directories.iter().filter(|(existing, _)| *existing == name || existing.starts_with(&prefix));
        let bytes =
            directories.map(|(_, entries)| entries.lock().current.values().map(|file| file.lock().len()).sum::<u64>());
        Ok(bytes.sum())
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        self.access.sync(name, || {
            self.access.disk.lock().sync_directories();
            Ok(())
        })
    }
}
