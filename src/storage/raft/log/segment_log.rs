//! The segmented log: opening, reading, and the metadata that is not written through Raft.

use crate::codec::decode;
use crate::files::Files;
use crate::log::appender::Appender;
use crate::log::corruption::Corruption;
use crate::log::group;
use crate::log::index::{Index, IndexedGroup};
use crate::log::manifest::{self, Manifest};
use crate::log::pool::Pool;
use crate::log::recover::recover;
use crate::log::segment::Segment;
use crate::log::{EntryCipher, LogObserver, OperationCounter};
use crate::rt::Runner;
use crate::types::{Entry, LogId, Vote};
use openraft::entry::RaftEntry;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Clone)]
pub struct LogOptions {
    /// Size of a segment file.
    pub segment_bytes: u64,
    /// How many unused segment files are kept for reuse.
    pub max_spares: usize,
    /// A group is written once its entries exceed this size.
    pub group_bytes: usize,
    /// Runs the jobs that prepare segment files.
    pub background: Background,
    /// Encrypts entries before they are written.
    pub cipher: Option<Arc<dyn EntryCipher>>,
    pub observer: Arc<dyn LogObserver>,
    /// Buffers that have grown beyond this size are freed after use.
    pub buffer_bytes: usize,
    /// Repair instructions, appended to errors about damaged files.
    pub repair_hint: &'static str,
}

/// Runs a job in the background, or inline.
pub type Background = Arc<dyn Fn(Box<dyn FnOnce() + Send>) + Send + Sync>;

impl LogOptions {
    pub fn new(runner: Arc<Runner>, segment_bytes: u64, repair_hint: &'static str) -> Self {
        let background: Background = Arc::new(move |job| runner.spawn_background("raft-log-files", job));
        Self {
            segment_bytes,
            max_spares: 2,
            group_bytes: 4 << 20,
            background,
            cipher: None,
            observer: Arc::new(()),
            buffer_bytes: 8 << 20,
            repair_hint,
        }
    }
}

/// State shared by the readers and the writer.
pub struct SegmentLog {
    pub directory: String,
    pub(crate) index: Mutex<Index>,
    manifest: Arc<Mutex<Manifest>>,
    cipher: Option<Arc<dyn EntryCipher>>,
    repair_hint: &'static str,
    /// Number of files that predate the last [`Appender::renew`].
    old_files: AtomicU64,
}

pub struct OpenLog {
    pub log: Arc<SegmentLog>,
    pub appender: Appender,
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    pub purged: Option<LogId>,
    pub last: Option<LogId>,
    /// Counts operations on the log's files.
    pub operations: OperationCounter,
}

impl OpenLog {
    /// Opens or creates the log of a member.
    ///
    /// # Errors
    /// The files cannot be read or written, are damaged, or belong to another member or cluster.
    pub fn open(files: Arc<dyn Files>, cluster: &str, member: u64, options: LogOptions) -> io::Result<Self> {
        let hint = options.repair_hint;
        Self::load(files, cluster, member, options).map_err(|error| Corruption::add_hint(error, hint))
    }

    /// Whether the directory holds a log, so that [`OpenLog::open`] would not create one.
    pub fn exists(files: &dyn Files) -> io::Result<bool> {
        Ok(files.list()?.iter().any(|name| name == manifest::NAME))
    }

    fn load(files: Arc<dyn Files>, cluster: &str, member: u64, options: LogOptions) -> io::Result<Self> {
        let operations = OperationCounter::default();
        let files = operations.track(files);
        let lock = files.lock()?;

        let names = files.list()?;
        let mut manifest = if names.iter().any(|name| name == manifest::NAME) {
            Manifest::open(&*files, cluster, member)?
        } else if let Some(segment) = names.iter().find(|name| Segment::is_name(name)) {
            return Err(Corruption::error(
                &files.display_path(),
                manifest::NAME,
                0,
                format!("the manifest is missing, but {segment} exists"),
            ));
        } else {
            Manifest::create(&*files, cluster, member)?
        };

        let mut recovered = recover(&*files, manifest.contents())?;
        // If an earlier process was killed, directory entries may be only in the kernel's cache.
        files.sync_dir()?;

        manifest.update(|contents| {
            contents.incarnation += 1;
            contents.durable = recovered.next_group.saturating_sub(1);
        })?;
        let incarnation = manifest.contents().incarnation;
        let newest = manifest.contents().newest;

        let manifest = Arc::new(Mutex::new(manifest));
        let index = Mutex::new(std::mem::take(&mut recovered.index));
        let old_files = AtomicU64::new(0);
        let log = Arc::new(SegmentLog {
            directory: files.display_path(),
            index,
            manifest: manifest.clone(),
            cipher: options.cipher.clone(),
            repair_hint: options.repair_hint,
            old_files,
        });

        let pool = Pool::new(files, manifest, &options, std::mem::take(&mut recovered.spares))?;
        let vote = recovered.hard_state.vote;
        let committed = recovered.hard_state.committed;
        let purged = recovered.hard_state.purged;
        let last = recovered.last;

        let appender = Appender::new(lock, log.clone(), pool, options, recovered, newest, incarnation)?;
        Ok(Self { log, appender, vote, committed, purged, last, operations })
    }
}

impl SegmentLog {
    /// This member lost its disk and has not caught up yet: it must not vote.
    pub fn rejoining(&self) -> bool {
        self.manifest.lock().contents().rejoining
    }

    pub fn set_rejoining(&self, rejoining: bool) -> io::Result<()> {
        self.manifest.lock().update(|contents| contents.rejoining = rejoining)
    }

    /// Number of files that hold, or held, data written before re-encryption began.
    pub fn old_files(&self) -> u64 {
        self.old_files.load(Ordering::Acquire)
    }

    pub(super) fn set_old_files(&self, files: usize) {
        self.old_files.store(files as u64, Ordering::Release);
    }

    /// Records, on close, that groups up to `number` are synced.
    pub fn set_durable(&self, number: u64) -> io::Result<()> {
        self.manifest.lock().update(|contents| contents.durable = number)
    }

    /// Reads the entries in `start..end`, stopping once they exceed `limit` bytes. Returns at least one if any exists.
    pub fn range(&self, start: u64, end: u64, limit: usize) -> io::Result<Vec<Entry>> {
        self.read_range(start, end, limit).map_err(|error| Corruption::add_hint(error, self.repair_hint))
    }

    fn read_range(&self, start: u64, end: u64, limit: usize) -> io::Result<Vec<Entry>> {
        let groups = self.index.lock().range(start, end, limit);
        let mut out = Vec::new();
        let mut bytes = 0;

        for indexed in groups {
            let IndexedGroup { location, base, first, last } = indexed;
            let contents =
                location.segment.read_group(&self.directory, location.offset, location.length, location.stamp)?;
            let corrupt =
                |reason: String| Corruption::error(&self.directory, &location.segment.name, location.offset, reason);
            let (_, entries) = group::split(&contents).map_err(|error| corrupt(error.to_string()))?;

            for index in first.max(start)..=last {
                if index >= end || bytes > limit {
                    return Ok(out);
                }

                let at = usize::try_from(index - base).unwrap_or(usize::MAX);
                let encoded = entries.get(at).ok_or_else(|| corrupt(format!("entry {index} is not in its group")))?;
                let entry: Entry = decode(encoded).map_err(|error| corrupt(error.to_string()))?;
                if entry.index() != index {
                    return Err(corrupt(format!("found entry {} in place of entry {index}", entry.index())));
                }

                bytes += encoded.len();
                out.push(match &self.cipher {
                    Some(cipher) => cipher.decrypt_entry(entry)?,
                    None => entry,
                });
            }
        }

        Ok(out)
    }
}
