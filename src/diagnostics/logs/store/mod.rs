//! Compressed blocks on disk, and their retention.
//!
//! Each stream has a numbered directory, so no name from another host becomes a path. Nothing is synced: a killed
//! process loses nothing, and what a power loss tears off is detected by checksums and read from the source again.
//! The last block of a stream grows until it is full, so `read_block` may visit records that `blocks` did not list yet.
//!
//! Every method that changes the store blocks on I/O.

mod frame;
mod metrics;
mod retention;
mod segment;
mod sharing;
mod stream;

pub use frame::{Batch, LineHeader, MAX_TEXT_BYTES, SourceCursor};
pub use retention::Limits;
pub(crate) use stream::STREAM_OVERHEAD;

use crate::model::{BlockInfo, LogReader, Record, Source, StoredStream, StreamId, StreamInfo};
use frame::Frame;
pub(crate) use metrics::Metrics;
use parking_lot::{Mutex, RwLock};
use raftsman_config::LogsConfig;
use retention::{DiskSpace, MIN_KEPT_BYTES};
use segment::{BLOCK_BYTES, Block};
use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;
use stream::Stream;
use tokio::sync::broadcast;

const CHANGE_QUEUE_LENGTH: usize = 1024;
/// The free space is measured again after this many bytes were written.
const DISK_CHECK_BYTES: u64 = 4 << 20;
/// Reading this much of a segment at the next start is cheaper than saving its index.
const UNINDEXED_BYTES: u64 = 32 << 10;

/// Who appends to a stream. A stream has only one kind of writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Writer {
    /// This host's collector.
    Origin,
    /// Another host, which sends copies.
    Copy,
}

/// The logs that one host holds: its own, and on a master copies from other hosts.
pub struct Store {
    directory: PathBuf,
    limits: Limits,
    pub(crate) sharing: sharing::Sharing,
    streams: RwLock<HashMap<StreamId, Arc<Stream>>>,
    next_directory: AtomicU64,
    /// The sum of the streams' costs.
    used: AtomicU64,
    /// When `used` exceeds this, the writer enforces the limits.
    next_check: AtomicU64,
    /// Held while segments are selected and removed.
    retention: Mutex<()>,
    changes: broadcast::Sender<StreamId>,
    pub(crate) counters: Metrics,
}

impl Limits {
    /// The configured limits for a store in `directory`. By default it takes at most a tenth of its file system.
    pub fn from_config(config: &LogsConfig, directory: &Path) -> Self {
        let default = Self::default();
        let share = disk_space(directory).map_or(u64::MAX, |disk| disk.total / 10);
        Self {
            max_bytes: config.max_size.map_or(default.max_bytes.min(share), |size| size.0),
            max_age: config.max_age.map_or(default.max_age, |age| age.0),
        }
    }
}

impl Store {
    /// Opens the store. `directory` is created by the first write, so this works on a full disk.
    ///
    /// # Errors
    /// The directory exists but cannot be listed.
    pub fn open(directory: &Path, limits: Limits) -> io::Result<Arc<Self>> {
        let entries = match fs::read_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            entries => entries?.collect::<io::Result<Vec<_>>>()?,
        };

        let mut streams = HashMap::new();
        let mut next_directory = 0;
        for entry in entries {
            let Some(number) = entry.file_name().to_str().and_then(|name| name.parse::<u64>().ok()) else { continue };
            next_directory = u64::max(next_directory, number.saturating_add(1));

            match Stream::load(entry.path()) {
                Ok(stream) => {
                    streams.insert(stream.manifest().info.id.clone(), Arc::new(stream));
                }
                Err(error) => {
                    tracing::warn!(path = %entry.path().display(), %error, "failed to load a log stream");
                    // A power loss left no manifest, without which the records cannot be attributed to anything.
                    if matches!(
                        error.kind(),
                        io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData
                    ) {
                        let _ = fs::remove_dir_all(entry.path());
                    }
                }
            }
        }

        Ok(Arc::new(Self {
            directory: directory.to_owned(),
            limits,
            sharing: sharing::Sharing::default(),
            used: AtomicU64::new(streams.values().map(|stream| stream.cost()).sum()),
            streams: RwLock::new(streams),
            next_directory: AtomicU64::new(next_directory),
            next_check: AtomicU64::new(0),
            retention: Mutex::new(()),
            changes: broadcast::Sender::new(CHANGE_QUEUE_LENGTH),
            counters: Metrics::new(),
        }))
    }

    /// Other components may keep their state here, under names that are not numbers.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// In the Prometheus text format.
    pub fn metrics(&self) -> String {
        self.counters.encode(self.used.load(Ordering::Relaxed), self.limits.max_bytes, self.streams.read().len())
    }

    /// Appends records to a stream of this host, which is created if necessary. Their `offset` is ignored: the store
    /// numbers them.
    ///
    /// # Errors
    /// The disk cannot be written. Some of the records may have been appended.
    pub fn append<'a>(&self, info: &StreamInfo, records: impl IntoIterator<Item = Record<'a>>) -> io::Result<()> {
        let mut batch = Batch::default();
        for record in records {
            for (index, part) in parts(record.text).enumerate() {
                if batch.raw_bytes() + part.len() > BLOCK_BYTES {
                    self.append_batch(info, &std::mem::take(&mut batch))?;
                }

                let continues = (index + 1) * MAX_TEXT_BYTES < record.text.len();
                let partial = record.partial || continues;
                batch.push(LineHeader { time: record.time, channel: record.channel, partial }, part);
            }
        }

        self.append_batch(info, &batch)
    }

    /// Appends a batch and its cursor to a stream of this host: all of it or, on error, nothing.
    ///
    /// # Errors
    /// The disk cannot be written, or the batch exceeds 2 MiB.
    pub fn append_batch(&self, info: &StreamInfo, batch: &Batch) -> io::Result<()> {
        if batch.is_empty() {
            return Ok(());
        }

        self.write(info, Writer::Origin, &mut |stream| {
            let manifest = stream.manifest();
            if manifest.is_closed {
                stream.update(|manifest| manifest.is_closed = false)?;
            }

            let bytes = batch.encode(manifest.end_offset + u64::from(batch.follows_gap))?;
            for frame in Frame::parse_all(&bytes)? {
                stream.append(&frame, self.limits, SystemTime::now())?;
                self.counters.collected.inc_by(frame.extent.end_offset - frame.extent.first_offset);
            }

            Ok(())
        })
    }

    /// Adds frames from another host's [`Self::read_frames`], except those that this store already has.
    ///
    /// # Errors
    /// `InvalidData` if a frame is damaged; or the disk cannot be written.
    pub fn append_copy(&self, info: &StreamInfo, frames: &[u8]) -> io::Result<()> {
        let frames = Frame::parse_all(frames)?;
        if frames.is_empty() {
            return Ok(());
        }

        self.write(info, Writer::Copy, &mut |stream| {
            for frame in &frames {
                if stream.lacks(&frame.extent) {
                    stream.append(frame, self.limits, SystemTime::now())?;
                    self.counters.received.inc_by(frame.bytes.len() as u64);
                }
            }

            Ok(())
        })
    }

    fn write(
        &self,
        info: &StreamInfo,
        writer: Writer,
        work: &mut dyn FnMut(&Stream) -> io::Result<()>,
    ) -> io::Result<()> {
        let is_origin = writer == Writer::Origin;

        let result = loop {
            let stream = self.get(&info.id).unwrap_or_else(|| self.insert(info, is_origin));
            if stream.manifest().is_origin != is_origin {
                return Err(io::Error::new(io::ErrorKind::InvalidInput, "the log stream has another writer"));
            }

            // Retention may have removed the stream since the lookup.
            if let Some(result) = self.change(&stream, work) {
                break result;
            }
        };

        if result.is_err() {
            self.counters.write_errors.inc();
        }

        let is_full = result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull);
        if is_full || self.used.load(Ordering::Relaxed) > self.next_check.load(Ordering::Relaxed) {
            self.trim(u64::MAX, None);
        }

        result
    }

    fn get(&self, id: &StreamId) -> Option<Arc<Stream>> {
        self.streams.read().get(id).cloned()
    }

    fn insert(&self, info: &StreamInfo, is_origin: bool) -> Arc<Stream> {
        let directory = self.directory.join(self.next_directory.fetch_add(1, Ordering::Relaxed).to_string());
        let create = || Arc::new(Stream::new(directory, info.clone(), is_origin));
        Arc::clone(self.streams.write().entry(info.id.clone()).or_insert_with(create))
    }

    /// Changes a stream's files, accounts for that and notifies subscribers. `None` if the stream was removed before.
    fn change(&self, stream: &Stream, work: &mut dyn FnMut(&Stream) -> io::Result<()>) -> Option<io::Result<()>> {
        let mut is_removed = stream.writer.lock();
        if *is_removed {
            return None;
        }

        let id = stream.manifest().info.id.clone();
        let before = stream.cost();
        let mut result = work(stream);
        self.used.fetch_add(stream.cost(), Ordering::Relaxed);
        self.used.fetch_sub(before, Ordering::Relaxed);

        if stream.is_obsolete() {
            *is_removed = true;
            self.streams.write().remove(&id);
            result = result.and(stream.remove_directory());
        }

        let _ = self.changes.send(id);
        Some(result)
    }

    /// Marks a stream as complete.
    ///
    /// # Errors
    /// The disk cannot be written.
    pub fn close(&self, id: &StreamId) -> io::Result<()> {
        let Some(stream) = self.get(id).filter(|stream| !stream.manifest().is_closed) else { return Ok(()) };
        let closed = self.change(&stream, &mut |stream| {
            stream.save_last_index(1);
            stream.update(|manifest| manifest.is_closed = true)
        });
        closed.unwrap_or(Ok(()))
    }

    /// Replaces the description of a stream, as when its namespace's UID becomes known.
    ///
    /// # Errors
    /// The disk cannot be written.
    pub fn set_source(&self, id: &StreamId, source: &Source) -> io::Result<()> {
        let Some(stream) = self.get(id) else { return Ok(()) };
        let info = Arc::new(StreamInfo { id: id.clone(), source: source.clone() });
        let updated = self.change(&stream, &mut |stream| stream.update(|manifest| manifest.info = Arc::clone(&info)));
        updated.unwrap_or(Ok(()))
    }

    /// The cursor of the last batch, which outlasts the retention of its records.
    pub fn cursor(&self, id: &StreamId) -> Option<SourceCursor> {
        self.get(id)
            .map(|stream| stream.manifest())
            .filter(|manifest| manifest.end_offset > 0)
            .map(|manifest| manifest.cursor)
    }

    /// The frames of one block from `offset` on, or of the next block that is left, and the offset after them. Damaged
    /// frames are left out.
    ///
    /// # Errors
    /// The disk cannot be read.
    pub fn read_frames(&self, id: &StreamId, offset: u64) -> io::Result<Option<(Vec<u8>, u64)>> {
        let Some((path, block)) = self.get(id).and_then(|stream| stream.locate(offset)) else { return Ok(None) };
        let bytes = read(&path, &block)?.unwrap_or_default();
        let rest = Frame::skip_to(&bytes, offset);
        let valid: usize = Frame::prefix(rest).map(|frame| frame.bytes.len()).sum();
        Ok(Some((rest[..valid].to_vec(), block.extent().end_offset)))
    }

    /// Removes what is older than the age limit at `now`, or beyond the budget.
    pub fn enforce_limits(&self, now: SystemTime) {
        self.trim(u64::MAX, now.checked_sub(self.limits.max_age));
    }

    /// Saves the indexes of the segments that have grown, which bounds what the next [`Self::open`] must read.
    pub fn checkpoint(&self) {
        let streams: Vec<Arc<Stream>> = self.streams.read().values().cloned().collect();
        for stream in streams {
            let _writer = stream.writer.lock();
            stream.save_last_index(UNINDEXED_BYTES);
        }
    }

    /// Removes all but a few megabytes, for a node under disk pressure. Returns whether anything was removed.
    pub fn release_space(&self) -> bool {
        self.trim(MIN_KEPT_BYTES, None)
    }

    fn trim(&self, at_most: u64, cutoff: Option<SystemTime>) -> bool {
        let _retention = self.retention.lock();
        let used = self.used.load(Ordering::Relaxed);
        let budget = self.sharing.own_limits(self.limits).budget(used, disk_space(&self.directory)).min(at_most);

        let mut has_removed = false;
        if used > budget || cutoff.is_some() {
            // Removing a little more than necessary keeps the next writes from planning again.
            let target = if used > budget { budget - budget / 16 } else { budget };
            let streams: Vec<Arc<Stream>> = self.streams.read().values().cloned().collect();
            let usage: Vec<_> = streams.iter().map(|stream| stream.usage()).collect();
            let counts = retention::plan(&usage, target, cutoff.unwrap_or(SystemTime::UNIX_EPOCH));

            for (stream, count) in streams.iter().zip(counts).filter(|(_, count)| *count > 0) {
                has_removed = true;
                self.counters.removed_segments.inc_by(count as u64);
                if let Some(Err(error)) = self.change(stream, &mut |stream| stream.remove_oldest(count)) {
                    tracing::warn!(%error, directory = %self.directory.display(), "failed to remove old logs");
                }
            }
        }

        self.next_check.store(budget.min(self.used.load(Ordering::Relaxed) + DISK_CHECK_BYTES), Ordering::Relaxed);
        has_removed
    }
}

impl LogReader for Store {
    fn streams(&self) -> Vec<StoredStream> {
        self.streams.read().values().map(|stream| stream.describe()).collect()
    }

    fn stream(&self, id: &StreamId) -> Option<StoredStream> {
        self.get(id).map(|stream| stream.describe())
    }

    fn blocks(&self, id: &StreamId, from_offset: u64) -> Vec<BlockInfo> {
        self.get(id).map(|stream| stream.blocks(from_offset)).unwrap_or_default()
    }

    fn read_block(
        &self,
        id: &StreamId,
        offset: u64,
        visit: &mut dyn FnMut(Record<'_>) -> ControlFlow<()>,
    ) -> io::Result<bool> {
        let located = self.get(id).and_then(|stream| stream.locate(offset));
        let Some((path, block)) = located.filter(|(_, block)| block.extent().first_offset <= offset) else {
            return Ok(false);
        };
        let Some(bytes) = read(&path, &block)? else { return Ok(false) };

        let mut raw = Vec::new();
        let frames = Frame::parse_all(Frame::skip_to(&bytes, offset))?;
        for frame in &frames {
            frame.decompress(&mut raw)?;
        }

        let first_offset = frames.first().map_or(offset, |frame| frame.extent.first_offset);
        frame::visit_records(&raw, BlockInfo { first_offset, ..block.extent() }, visit)?;
        Ok(true)
    }

    fn subscribe(&self) -> broadcast::Receiver<StreamId> {
        self.changes.subscribe()
    }
}

/// The parts of a text that fit into a record each. An empty text has one.
fn parts(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.chunks(MAX_TEXT_BYTES).chain(text.is_empty().then_some(text))
}

/// `None` if retention has just removed the file.
fn read(path: &Path, block: &Block) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let mut bytes = vec![0; block.length];
    file.read_exact_at(&mut bytes, block.position)?;
    Ok(Some(bytes))
}

/// Of the file system that holds `directory`, or will hold it.
fn disk_space(directory: &Path) -> Option<DiskSpace> {
    let stat = directory.ancestors().find_map(|path| nix::sys::statvfs::statvfs(path).ok())?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.fragment_size());
    Some(DiskSpace { total: bytes(stat.blocks()), available: bytes(stat.blocks_available()) })
        .filter(|disk| disk.total > 0)
}

#[cfg(test)]
pub(crate) mod tests;
