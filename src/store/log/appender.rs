//! The write side of the log: stages changes and writes them as groups.

use crate::files::Lock;
use crate::log::encryption;
use crate::log::frame::{self, BLOCK, Stamp};
use crate::log::group::{self, GroupHeader, HardState};
use crate::log::index::GroupLocation;
use crate::log::pool::Pool;
use crate::log::recover::Recovered;
use crate::log::segment::{DATA_OFFSET, Segment};
use crate::log::segment_log::{LogOptions, SegmentLog};
use crate::metrics::Metrics;
use crate::raft::types::{Entry, LogId, Vote};
use crate::rt::Instant;
use openraft::entry::RaftEntry;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::mpsc;

/// Buffers that have grown beyond this are freed.
const MAX_BUFFER_BYTES: usize = 8 << 20;

/// Must not be used after any error, because the state on disk is then unknown.
pub(crate) struct Appender {
    /// Directory lock, released on drop, when nothing writes to the directory any more.
    _lock: Lock,
    log: Arc<SegmentLog>,
    pool: Arc<Pool>,
    options: LogOptions,
    /// In use, oldest first; groups go to the last one.
    segments: VecDeque<Arc<Segment>>,
    /// Offset of the next group in the last segment.
    end: u64,
    /// Segments ready to be used next.
    prepared: VecDeque<Arc<Segment>>,
    /// A segment being prepared, to follow `prepared`.
    pending: Option<mpsc::Receiver<io::Result<Segment>>>,
    /// The newest segment that is prepared or being prepared.
    newest: u64,
    next_group: u64,
    incarnation: u32,
    /// The newest entry, staged ones included.
    last: Option<u64>,
    hard_state: HardState,
    /// The hard state in the newest written group.
    written: HardState,
    truncate: Option<Option<u64>>,
    first: u64,
    count: u64,
    records: Vec<u8>,
    /// Whether anything staged must be made durable.
    needs_sync: bool,
    frame: Vec<u8>,
    metrics: Arc<Metrics>,
}

impl Appender {
    pub(crate) fn new(
        lock: Lock,
        log: Arc<SegmentLog>,
        pool: Pool,
        options: LogOptions,
        recovered: Recovered,
        newest: u64,
        incarnation: u32,
    ) -> io::Result<Self> {
        let Recovered { hard_state, last, next_group, segments, end, prepared, .. } = recovered;
        let mut this = Self {
            _lock: lock,
            log,
            pool: Arc::new(pool),
            options,
            segments,
            end,
            prepared,
            pending: None,
            newest,
            next_group,
            incarnation,
            last: last.map(|last| last.index()),
            written: hard_state.clone(),
            hard_state,
            truncate: None,
            first: 0,
            count: 0,
            records: Vec::new(),
            needs_sync: false,
            frame: Vec::new(),
            metrics: Arc::default(),
        };

        if this.segments.is_empty() {
            this.next_segment(0)?;
        }
        this.retire()?;

        Ok(this)
    }

    pub(crate) fn metrics(&self) -> Arc<Metrics> {
        self.metrics.clone()
    }

    pub(crate) fn append(&mut self, entry: &Entry) -> io::Result<()> {
        let index = entry.index();
        let next = self.last.map_or(0, |last| last + 1);
        if index != next {
            let message = format!("log entry {index} appended out of order, expected {next}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }

        if self.records.len() > self.options.group_bytes {
            self.commit()?;
        }
        if self.count == 0 {
            self.first = index;
        }

        let encrypted = encryption::encrypt(&self.options.encryptor, entry)?;
        group::push_entry(encrypted.as_ref().unwrap_or(entry), &mut self.records)?;
        self.count += 1;
        self.last = Some(index);
        self.needs_sync = true;

        Ok(())
    }

    pub(crate) fn set_vote(&mut self, vote: Vote) {
        self.hard_state.vote = Some(vote);
        self.needs_sync = true;
    }

    /// Written with the next group; the commit index need not be durable.
    pub(crate) fn set_committed(&mut self, committed: Option<LogId>) {
        self.hard_state.committed = committed;
    }

    /// Removes all entries after an index.
    pub(crate) fn truncate(&mut self, after: Option<u64>) -> io::Result<()> {
        if self.count > 0 || self.truncate.is_some() {
            self.commit()?;
        }
        self.truncate = Some(after);
        self.last = after;
        self.needs_sync = true;
        Ok(())
    }

    /// Removes all entries up to and including `upto`, which may be beyond the last entry.
    pub(crate) fn purge(&mut self, upto: LogId) -> io::Result<()> {
        if self.last.is_none_or(|last| last < upto.index()) {
            // All staged entries are purged, and later ones start after `upto`.
            self.flush()?;
            self.last = Some(upto.index());
        }
        self.hard_state.purged = Some(upto);
        self.needs_sync = true;
        Ok(())
    }

    /// Writes the staged changes if any of them must be durable.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        if self.needs_sync { self.commit() } else { Ok(()) }
    }

    /// Switches to a brand-new file. Older files are deleted rather than recycled once they are no longer needed.
    pub(crate) fn renew(&mut self) -> io::Result<()> {
        if self.count > 0 || self.needs_sync {
            self.commit()?;
        }
        self.pool.renew()?;
        // Segment numbers have no gaps, so already prepared segments stay in place, empty.
        while !self.prepared.is_empty() || self.pending.is_some() {
            self.next_segment(0)?;
        }
        self.next_segment(0)?;
        self.commit()?;
        self.remove_old_files()
    }

    /// Deletes files from before the last renewal that are no longer needed, and counts the remaining ones.
    pub(crate) fn remove_old_files(&mut self) -> io::Result<()> {
        self.retire()?;
        self.pool.retire(std::iter::empty())?;
        let used = self.segments.iter().filter(|segment| self.pool.is_old(&segment.name)).count();
        // Without a sync, a power loss could bring deleted files back.
        self.pool.sync()?;
        self.log.set_old_files(used + self.pool.old_files());
        Ok(())
    }

    /// Writes everything staged and records in the manifest that it is durable.
    pub(crate) fn close(mut self) -> io::Result<()> {
        if self.needs_sync || self.hard_state != self.written {
            self.commit()?;
        }
        if let Some(pending) = self.pending.take() {
            // Wait for the background job: it must not touch the log's files after close.
            let _ = pending.recv();
        }
        self.log.set_durable(self.next_group - 1)
    }

    fn commit(&mut self) -> io::Result<()> {
        let mut header = GroupHeader {
            hard_state: self.hard_state.clone(),
            truncate: self.truncate,
            first: self.first,
            count: self.count,
        };
        // The oldest needed segment is known only after a segment is chosen; assume the longest encoding.
        header.hard_state.first_segment = u64::MAX;

        let length = frame::framed_len(group::encode_header(&header)?.len() + self.records.len()) as u64;
        if self.segments.back().is_none_or(|segment| self.end + length > segment.size) {
            self.next_segment(length)?;
        }
        let Some(segment) = self.segments.back().cloned() else {
            return Err(io::Error::other("the log has no segment to write to"));
        };

        let purged = self.hard_state.purged.map(|id| id.index());
        let oldest = self.log.index.lock().oldest_above(purged).map(|group| group.location.segment.number);
        self.hard_state.first_segment = oldest.unwrap_or(segment.number);
        header.hard_state.first_segment = self.hard_state.first_segment;

        let stamp = Stamp { number: self.next_group, incarnation: self.incarnation };
        // Align the buffer to a block, as direct I/O requires.
        self.frame.clear();
        let header_bytes = group::encode_header(&header)?;
        self.frame.reserve(BLOCK + frame::framed_len(header_bytes.len() + self.records.len()));
        let begin = self.frame.as_ptr().align_offset(BLOCK).min(BLOCK);
        self.frame.resize(begin, 0);
        frame::encode(stamp, &[&header_bytes, &self.records], &mut self.frame);

        let started = Instant::now();
        segment.file.write_durably(&self.frame[begin..], self.end)?;
        self.metrics.fsync.observe_duration(started.elapsed());
        self.metrics.appended.inc_by(self.count);

        let length = self.frame.len() - begin;
        self.log.index.lock().add(&header, GroupLocation { segment, offset: self.end, length, stamp });
        self.end += length as u64;
        self.next_group += 1;

        self.written = self.hard_state.clone();
        self.truncate = None;
        self.count = 0;
        self.records.clear();
        self.needs_sync = false;

        if self.frame.capacity() > MAX_BUFFER_BYTES {
            self.frame = Vec::new();
            self.records = Vec::new();
        }

        self.retire()?;
        self.prepare_next();
        Ok(())
    }

    /// Returns to the pool the segments before the oldest one that the newest group needs.
    fn retire(&mut self) -> io::Result<()> {
        let first_needed = self.written.first_segment;
        let before = self.segments.iter().take_while(|segment| segment.number < first_needed).count();
        // Also call the pool when no segment is retired: it deletes only a few files at a time.
        if before == 0 && !self.pool.has_surplus() { Ok(()) } else { self.pool.retire(self.segments.drain(..before)) }
    }

    /// Advances to a segment with at least `min_space` bytes free.
    fn next_segment(&mut self, min_space: u64) -> io::Result<()> {
        loop {
            let segment = match (self.prepared.pop_front(), self.pending.take()) {
                (Some(segment), pending) => {
                    self.pending = pending;
                    segment
                }
                (None, Some(pending)) => match pending.recv() {
                    Ok(prepared) => Arc::new(prepared?),
                    // The background job did not run, or the disk was full then.
                    Err(_) => Arc::new(self.pool.prepare(self.newest, self.next_group, min_space)?),
                },
                (None, None) => {
                    self.newest += 1;
                    Arc::new(self.pool.prepare(self.newest, self.next_group, min_space)?)
                }
            };

            let fits = DATA_OFFSET + min_space <= segment.size;
            // A segment that is too small stays in place, empty, until it is retired.
            self.segments.push_back(segment);
            self.end = DATA_OFFSET;
            if fits {
                return Ok(());
            }
        }
    }

    /// Prepares the next segment in the background once the current one is half full.
    fn prepare_next(&mut self) {
        let half = self.segments.back().is_some_and(|segment| self.end > segment.size / 2);
        if !half || !self.prepared.is_empty() || self.pending.is_some() {
            return;
        }

        self.newest += 1;
        let (done, pending) = mpsc::channel();
        let pool = self.pool.clone();
        let number = self.newest;
        let floor = self.next_group;

        (self.options.background)(Box::new(move || {
            if let Some(prepared) = pool.prepare_ahead(number, floor) {
                let _ = done.send(prepared);
            }
        }));
        self.pending = Some(pending);
    }
}
