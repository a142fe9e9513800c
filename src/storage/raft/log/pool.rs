//! Pool of segment files: preallocated before use, and recycled once their entries are purged.

use crate::files::Files;
use crate::log::LogOptions;
use crate::log::frame::{BLOCK, Stamp};
use crate::log::manifest::Manifest;
use crate::log::segment::{self, Segment, Spare};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Maximum number of files removed at once, because removing is slow.
const MAX_REMOVALS: usize = 4;

pub(crate) struct Pool {
    files: Arc<dyn Files>,
    manifest: Arc<Mutex<Manifest>>,
    /// Size of a regular segment, in bytes.
    segment_size: u64,
    max_spares: usize,
    free: Mutex<Free>,
    next_id: AtomicU64,
    /// Files with lower IDs are not recycled.
    first_reusable_id: AtomicU64,
}

#[derive(Default)]
struct Free {
    spares: Vec<Spare>,
    /// No longer needed, but possibly still being read.
    retired: Vec<Arc<Segment>>,
}

impl Pool {
    pub(crate) fn new(
        files: Arc<dyn Files>,
        manifest: Arc<Mutex<Manifest>>,
        options: &LogOptions,
        spares: Vec<Spare>,
    ) -> io::Result<Self> {
        let highest = files.list()?.iter().filter_map(|name| segment::id(name)).max().unwrap_or(0);
        let free = Mutex::new(Free { spares, retired: Vec::new() });

        Ok(Self {
            files,
            manifest,
            segment_size: options.segment_bytes,
            max_spares: options.max_spares,
            free,
            next_id: AtomicU64::new(highest + 1),
            first_reusable_id: AtomicU64::new(0),
        })
    }

    /// Creates as many unused files as the pool keeps.
    pub(crate) fn fill(&self) -> io::Result<()> {
        let spares = self.free.lock().spares.len();
        for _ in spares..self.max_spares {
            let spare = Spare::create(&*self.files, self.next_id.fetch_add(1, Ordering::Relaxed), self.segment_size)?;
            self.free.lock().spares.push(spare);
        }

        Ok(())
    }

    /// Excludes all existing files from recycling.
    pub(crate) fn renew(&self) -> io::Result<()> {
        self.first_reusable_id.store(self.next_id.load(Ordering::Relaxed), Ordering::Relaxed);
        let spares = std::mem::take(&mut self.free.lock().spares);
        spares.iter().try_for_each(|spare| self.files.remove(&spare.name))
    }

    /// Makes removals durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.files.sync_dir()
    }

    /// Whether the file existed at the last [`Pool::renew`].
    pub(crate) fn is_old(&self, name: &str) -> bool {
        segment::id(name).is_some_and(|id| id < self.first_reusable_id.load(Ordering::Relaxed))
    }

    /// Number of old files (see [`Pool::is_old`]) waiting to be removed.
    pub(crate) fn old_files(&self) -> usize {
        let free = self.free.lock();
        let names = free.spares.iter().map(|spare| &spare.name).chain(free.retired.iter().map(|segment| &segment.name));
        names.filter(|name| self.is_old(name)).count()
    }

    /// Prepares a segment with at least `min_space` bytes for groups numbered `floor` or higher, and records it in the
    /// manifest. All groups before `floor` must be synced.
    pub(crate) fn prepare(&self, number: u64, floor: u64, min_space: u64) -> io::Result<Segment> {
        self.activate(self.take_spare(min_space)?, number, floor)
    }

    /// Like [`Pool::prepare`], for a segment that is not needed yet. Returns `None` if the disk has no space for a new
    /// file: nothing bears `number` then, so it can be prepared again later.
    pub(crate) fn prepare_ahead(&self, number: u64, floor: u64) -> Option<io::Result<Segment>> {
        match self.take_spare(0) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => None,
            spare => Some(spare.and_then(|spare| self.activate(spare, number, floor))),
        }
    }

    /// Returns an unused file with at least `min_space` bytes for groups, creating one if necessary.
    fn take_spare(&self, min_space: u64) -> io::Result<Spare> {
        let size = self.segment_size.max(min_space + BLOCK as u64);
        let spare = {
            let mut free = self.free.lock();
            free.collect();
            let position = free.spares.iter().position(|spare| spare.size == size && !self.is_old(&spare.name));
            position.map(|at| free.spares.swap_remove(at))
        };

        match spare {
            Some(spare) => Ok(spare),
            None => Spare::create(&*self.files, self.next_id.fetch_add(1, Ordering::Relaxed), size),
        }
    }

    /// Turns a file into a segment and records it in the manifest.
    fn activate(&self, spare: Spare, number: u64, floor: u64) -> io::Result<Segment> {
        let (owner, incarnation) = {
            let manifest = self.manifest.lock();
            (manifest.contents().owner.clone(), manifest.contents().incarnation)
        };
        let segment = spare.into_segment(&owner, Stamp { number, incarnation }, floor)?;
        self.manifest.lock().update(|contents| {
            contents.newest = number;
            contents.durable = contents.durable.max(floor.saturating_sub(1));
        })?;
        Ok(segment)
    }

    /// Whether there are more unused files than the pool keeps.
    pub(crate) fn has_surplus(&self) -> bool {
        let free = self.free.lock();
        free.spares.len() + free.retired.len() > self.max_spares
    }

    /// Takes back segments that the newest synced group no longer needs.
    pub(crate) fn retire(&self, segments: impl Iterator<Item = Arc<Segment>>) -> io::Result<()> {
        let surplus: Vec<Spare> = {
            let mut free = self.free.lock();
            free.retired.extend(segments);
            free.collect();

            // Remove files that cannot be recycled first.
            let is_unusable = |spare: &Spare| spare.size != self.segment_size || self.is_old(&spare.name);
            free.spares.sort_by_key(is_unusable);
            let unusable = free.spares.iter().filter(|spare| is_unusable(spare)).count();
            let surplus = free.spares.len().saturating_sub(self.max_spares).max(unusable).min(MAX_REMOVALS);
            let keep = free.spares.len() - surplus;
            free.spares.split_off(keep)
        };

        for spare in surplus {
            self.files.remove(&spare.name)?;
        }
        Ok(())
    }
}

impl Free {
    /// Turns retired segments without readers into spares.
    fn collect(&mut self) {
        let retired = std::mem::take(&mut self.retired);
        for segment in retired {
            match Arc::try_unwrap(segment) {
                Ok(segment) => self.spares.push(segment.into_spare()),
                Err(segment) => self.retired.push(segment),
            }
        }
    }
}
