//! An in-memory test directory whose simulated crashes lose, tear and reorder unsynced writes, as [`crate::files`]
//! allows.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use super::{File, Files, Lock, SECTOR};
use parking_lot::Mutex;
use raftsman_util::splitmix::SplitMix64;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// How a crash treats unsynced data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Everything is lost.
    All,
    /// Nothing is lost: only the process crashed.
    Nothing,
    /// Each sector and each directory entry persists or not, independently.
    Torn,
}

/// How an injected failure behaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The process crashes in the middle of the operation.
    Crash,
    /// The operation returns an error. A failed sync marks its data clean without writing it.
    Error,
}

#[derive(Clone)]
enum DirChange {
    Link(String, u64),
    Unlink(String),
}

#[derive(Clone, Default)]
struct Content {
    durable: Vec<u8>,
    live: Vec<u8>,
    /// The unsynced versions of each sector, in write order.
    unsynced: BTreeMap<usize, Vec<[u8; SECTOR]>>,
}

impl Content {
    fn write(&mut self, from: &[u8], offset: usize) {
        let end = offset + from.len();
        if self.live.len() < end {
            self.live.resize(end, 0);
        }
        self.live[offset..end].copy_from_slice(from);
        for sector in offset / SECTOR..end.div_ceil(SECTOR) {
            let mut bytes = [0; SECTOR];
            let current = &self.live[sector * SECTOR..self.live.len().min((sector + 1) * SECTOR)];
            bytes[..current.len()].copy_from_slice(current);
            self.unsynced.entry(sector).or_default().push(bytes);
        }
    }

    fn sync(&mut self) {
        self.unsynced.clear();
        self.durable.clone_from(&self.live);
    }

    fn crash(&mut self, loss: Loss, rng: &mut SplitMix64) {
        match loss {
            Loss::Nothing => return,
            Loss::All => {}
            Loss::Torn => {
                if rng.below(2) == 0 {
                    self.durable.resize(self.live.len(), 0);
                }

                for (sector, versions) in &self.unsynced {
                    let at = sector * SECTOR;
                    let chosen = rng.below(versions.len() as u64 + 1) as usize;
                    if let (Some(bytes), true) = (versions.get(chosen), at < self.durable.len()) {
                        let end = self.durable.len().min(at + SECTOR);
                        self.durable[at..end].copy_from_slice(&bytes[..end - at]);
                    }
                }
            }
        }

        self.unsynced.clear();
        self.live.clone_from(&self.durable);
    }
}

#[derive(Clone, Default)]
struct Disk {
    files: BTreeMap<u64, Content>,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    changes: Vec<DirChange>,
    next: u64,
    /// The number of mutating operations so far.
    operations: u64,
    fault: Option<(u64, Fault)>,
    crashed: bool,
}

impl Disk {
    /// Counts an operation and returns whether it is the one to fail.
    fn step(&mut self) -> io::Result<bool> {
        if self.crashed {
            return Err(injected_error());
        }
        self.operations += 1;
        let Some((at, fault)) = self.fault else { return Ok(false) };
        if self.operations != at {
            return Ok(false);
        }
        self.crashed = fault == Fault::Crash;
        Ok(true)
    }

    fn change(&mut self, change: DirChange) {
        match &change {
            DirChange::Link(name, file) => {
                self.names.insert(name.clone(), *file);
            }
            DirChange::Unlink(name) => {
                self.names.remove(name);
            }
        }
        self.changes.push(change);
    }
}

fn injected_error() -> io::Error {
    io::Error::other("injected")
}

/// Clones share the same directory.
#[derive(Clone, Default)]
pub(crate) struct FaultyFiles(Arc<Mutex<Disk>>);

impl FaultyFiles {
    /// Makes the `after`-th operation from now fail, counting from 1.
    pub(crate) fn fail(&self, after: u64, fault: Fault) {
        let mut disk = self.0.lock();
        disk.fault = Some((disk.operations + after, fault));
    }

    pub(crate) fn operations(&self) -> u64 {
        self.0.lock().operations
    }

    /// Returns a copy of the directory as a crash now would leave it. `self` is unaffected.
    pub(crate) fn after_crash(&self, loss: Loss, rng: &mut SplitMix64) -> Self {
        let mut disk = self.0.lock().clone();
        disk.crashed = false;
        disk.fault = None;
        disk.operations = 0;

        for content in disk.files.values_mut() {
            content.crash(loss, rng);
        }

        if loss != Loss::Nothing {
            for change in std::mem::take(&mut disk.changes) {
                if loss == Loss::Torn && rng.below(2) == 0 {
                    match change {
                        DirChange::Link(name, file) => {
                            disk.durable_names.insert(name, file);
                        }
                        DirChange::Unlink(name) => {
                            disk.durable_names.remove(&name);
                        }
                    }
                }
            }
            disk.names.clone_from(&disk.durable_names);
        }

        Self(Arc::new(Mutex::new(disk)))
    }

    /// Modifies a file's durable bytes directly.
    pub(crate) fn corrupt(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut disk = self.0.lock();
        let file = disk.names[name];
        let content = disk.files.get_mut(&file).unwrap();
        change(&mut content.live);
        content.sync();
    }
}

impl Files for FaultyFiles {
    fn display_path(&self) -> String {
        "memory".into()
    }

    fn lock(&self) -> io::Result<Lock> {
        Ok(Box::new(()))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().names.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let disk = self.0.lock();
        let file = disk.names.get(name).ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
        Ok(Arc::new(FaultyFile { disk: self.0.clone(), file: *file }))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut disk = self.0.lock();
        assert!(!disk.names.contains_key(name), "{name} exists");

        let failing = disk.step()?;
        if !failing || disk.crashed {
            disk.next += 1;
            let file = disk.next;
            disk.files.insert(file, Content::default());
            disk.change(DirChange::Link(name.to_owned(), file));
        }

        if failing {
            return Err(injected_error());
        }

        let file = disk.next;
        Ok(Arc::new(FaultyFile { disk: self.0.clone(), file }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut disk = self.0.lock();
        let file = *disk.names.get(from).ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
        let failing = disk.step()?;
        if !failing || disk.crashed {
            // Both names may exist after a crash, which is harsher than a real disk.
            disk.change(DirChange::Link(to.to_owned(), file));
            disk.change(DirChange::Unlink(from.to_owned()));
        }
        if failing { Err(injected_error()) } else { Ok(()) }
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut disk = self.0.lock();
        let failing = disk.step()?;
        if !failing || disk.crashed {
            disk.change(DirChange::Unlink(name.to_owned()));
        }
        if failing { Err(injected_error()) } else { Ok(()) }
    }

    fn sync_dir(&self) -> io::Result<()> {
        let mut disk = self.0.lock();
        if disk.step()? {
            return Err(injected_error());
        }
        disk.changes.clear();
        disk.durable_names = disk.names.clone();
        Ok(())
    }
}

struct FaultyFile {
    disk: Arc<Mutex<Disk>>,
    file: u64,
}

impl FaultyFile {
    fn with_disk<T>(&self, operation: impl FnOnce(&mut Disk, u64) -> io::Result<T>) -> io::Result<T> {
        operation(&mut self.disk.lock(), self.file)
    }
}

impl File for FaultyFile {
    fn size(&self) -> io::Result<u64> {
        self.with_disk(|disk, file| Ok(disk.files[&file].live.len() as u64))
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.with_disk(|disk, file| {
            let at = offset as usize;
            let bytes = disk.files[&file].live.get(at..at + into.len());
            into.copy_from_slice(bytes.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?);
            Ok(())
        })
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.with_disk(|disk, file| {
            let failing = disk.step()?;
            let crash = disk.crashed;
            let content = disk.files.get_mut(&file).unwrap();
            if !failing || crash {
                content.write(from, offset as usize);
            }
            if failing { Err(injected_error()) } else { Ok(()) }
        })
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.with_disk(|disk, file| {
            let failing = disk.step()?;
            let content = disk.files.get_mut(&file).unwrap();
            content.live.clear();
            content.write(&vec![0; bytes as usize], 0);
            if failing { Err(injected_error()) } else { Ok(()) }
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.with_disk(|disk, file| {
            let failing = disk.step()?;
            let crash = disk.crashed;
            let content = disk.files.get_mut(&file).unwrap();

            match (failing, crash) {
                (false, _) => {
                    content.sync();
                    Ok(())
                }
                (true, true) => Err(injected_error()),
                (true, false) => {
                    content.unsynced.clear();
                    Err(injected_error())
                }
            }
        })
    }
}
