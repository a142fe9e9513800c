//! The disk of a simulated machine, which outlives processes and power losses.

use crate::sim::SimRng;
use crate::sim::content::Content;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// How a machine goes down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// The process exits; nothing that it wrote is lost.
    Process,
    /// Power loss; unsynced data is lost, torn or kept.
    Power,
}

/// How much unsynced data a power loss destroys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Loss {
    /// All of it is lost.
    All,
    /// All of it is kept.
    Nothing,
    /// A random subset of sectors, file names and directories is lost.
    #[default]
    Torn,
}

impl Loss {
    /// The percentage of unsynced changes that survives.
    pub(crate) fn survival_percent(self) -> u64 {
        match self {
            Self::All => 0,
            Self::Nothing => 100,
            Self::Torn => 50,
        }
    }
}

/// The latencies and injected faults of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskFaults {
    /// How long a sync takes.
    pub sync: Duration,
    /// How long any other write takes.
    pub write: Duration,
    /// How long a read takes.
    pub read: Duration,
    /// The disk is full: only space that is already allocated can be written.
    pub full: bool,
    /// Probability, in millionths, that an operation fails.
    pub error_ppm: u64,
    /// Only the operation with this number fails; reads are not counted.
    pub error_at: Option<u64>,
    /// Probability, in millionths, of a power loss during an operation.
    pub power_loss_ppm: u64,
    /// The power fails during the operation with this number; reads are not counted.
    pub power_loss_at: Option<u64>,
    /// The data that a power loss destroys.
    pub loss: Loss,
}

/// Latency of an operation that does not wait for the medium.
const CACHED_IO_DELAY: Duration = Duration::from_micros(5);

impl Default for DiskFaults {
    fn default() -> Self {
        Self {
            sync: Duration::from_micros(200),
            write: CACHED_IO_DELAY,
            read: CACHED_IO_DELAY,
            full: false,
            error_ppm: 0,
            error_at: None,
            power_loss_ppm: 0,
            power_loss_at: None,
            loss: Loss::Torn,
        }
    }
}

pub(crate) type Inode = Arc<Mutex<Content>>;

/// The entries of one directory: current, durable, and the unsynced changes between them.
#[derive(Debug, Default)]
pub(crate) struct DirEntries {
    pub(crate) current: BTreeMap<String, Inode>,
    durable: BTreeMap<String, Inode>,
    pending: Vec<DirChange>,
}

#[derive(Debug, Clone)]
pub(crate) enum DirChange {
    Added(String, Inode),
    Renamed(String, String),
    Removed(String),
}

impl DirEntries {
    pub(crate) fn change(&mut self, change: DirChange) {
        apply(&mut self.current, &change);
        self.pending.push(change);
    }

    pub(crate) fn sync(&mut self) {
        self.durable = self.current.clone();
        self.pending.clear();
    }

    fn power_loss(&mut self, rng: &mut SimRng, loss: Loss) {
        for change in std::mem::take(&mut self.pending) {
            if rng.percent(loss.survival_percent()) {
                apply(&mut self.durable, &change);
            }
        }
        for content in self.durable.values() {
            content.lock().power_loss(rng, loss);
        }
        self.current = self.durable.clone();
    }
}

fn apply(names: &mut BTreeMap<String, Inode>, change: &DirChange) {
    match change {
        DirChange::Added(name, inode) => {
            names.insert(name.clone(), inode.clone());
        }
        // If its creation was undone there is nothing to rename.
        DirChange::Renamed(from, to) => {
            if let Some(inode) = names.remove(from) {
                names.insert(to.clone(), inode);
            }
        }
        DirChange::Removed(name) => {
            names.remove(name);
        }
    }
}

pub(crate) type Directories = BTreeMap<String, Arc<Mutex<DirEntries>>>;

pub struct SimDisk {
    pub(crate) directories: Directories,
    /// Earlier directory sets that a power loss may revert to, oldest first.
    checkpoints: Vec<Directories>,
    pub faults: DiskFaults,
    pub chance: SimRng,
    /// Number of operations other than reads.
    pub operations: u64,
    /// As on Linux, a failed sync marks the unsynced data as clean: it stays readable, but no later sync writes it.
    pub failed_sync_loses_writes: bool,
}

impl SimDisk {
    pub fn new(rng: SimRng) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self {
            directories: BTreeMap::new(),
            checkpoints: Vec::new(),
            faults: DiskFaults::default(),
            chance: rng,
            operations: 0,
            failed_sync_loses_writes: false,
        }))
    }

    /// Fails if the disk is full.
    pub fn check_space(&self, path: &str) -> io::Result<()> {
        if self.faults.full {
            return Err(io::Error::new(io::ErrorKind::StorageFull, format!("{path}: no space left on the disk")));
        }
        Ok(())
    }

    /// Creates a directory that survives any crash.
    pub(crate) fn add_directory(&mut self, name: &str) -> Arc<Mutex<DirEntries>> {
        let names: Arc<Mutex<DirEntries>> = Arc::default();
        for snapshot in self.checkpoints.iter_mut().chain([&mut self.directories]) {
            snapshot.insert(name.to_owned(), names.clone());
        }
        names
    }

    /// Must be called before the set of directories changes.
    pub fn checkpoint(&mut self) {
        self.checkpoints.push(self.directories.clone());
    }

    /// Makes the current set of directories durable.
    pub fn sync_directories(&mut self) {
        self.checkpoints.clear();
    }

    pub fn crash(&mut self, crash: Crash) {
        if crash == Crash::Process {
            return;
        }

        let mut checkpoints = std::mem::take(&mut self.checkpoints);
        let loss = self.faults.loss;
        let restored = match loss {
            Loss::All => 0,
            Loss::Nothing => checkpoints.len(),
            Loss::Torn => self.chance.range(0..checkpoints.len() as u64 + 1) as usize,
        };
        if restored < checkpoints.len() {
            self.directories = checkpoints.swap_remove(restored);
        }

        for names in self.directories.values() {
            names.lock().power_loss(&mut self.chance, loss);
        }
    }

    pub fn wipe(&mut self) {
        self.directories.clear();
        self.checkpoints.clear();
    }

    /// An independent copy of the disk, as a hypervisor's snapshot would be.
    pub fn duplicate(&mut self) -> Arc<Mutex<Self>> {
        let copy = Self::new(self.chance.fork());
        for (directory, names) in &self.directories {
            let entries = copy.lock().add_directory(directory);
            let mut entries = entries.lock();
            for (name, inode) in &names.lock().current {
                entries.change(DirChange::Added(name.clone(), Arc::new(Mutex::new(inode.lock().clone()))));
            }
            entries.sync();
        }

        copy
    }

    /// Lists the files that contain `bytes`.
    pub fn files_containing(&self, bytes: &[u8]) -> Vec<String> {
        let finder = memchr::memmem::Finder::new(bytes);
        let mut paths = Vec::new();

        for (directory, names) in &self.directories {
            for (name, inode) in &names.lock().current {
                let content = inode.lock();
                let mut all = vec![0; usize::try_from(content.len()).unwrap_or(0)];
                if content.read(&mut all, 0).is_ok() && finder.find(&all).is_some() {
                    paths.push(format!("{directory}/{name}"));
                }
            }
        }

        paths
    }

    /// Makes reads of the sector at this offset fail until it is written again. Does nothing if the file is absent.
    pub fn make_unreadable(&mut self, directory: &str, name: &str, offset: u64) {
        let inode = self.directories.get(directory).and_then(|names| names.lock().current.get(name).cloned());
        if let Some(inode) = inode {
            inode.lock().make_unreadable(offset);
        }
    }

    /// Flips a bit in a random file of `directory`. Returns `false` if there is no data.
    pub fn flip_bit(&mut self, directory: &str) -> bool {
        let Some(names) = self.directories.get(directory) else {
            return false;
        };
        let inodes: Vec<Inode> = names.lock().current.values().cloned().collect();
        match self.chance.pick(&inodes) {
            Some(inode) => {
                let inode = inode.clone();
                inode.lock().flip_bit(&mut self.chance)
            }
            None => false,
        }
    }
}
