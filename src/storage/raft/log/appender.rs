//! The write side of the log: stages changes and writes them as groups.

use crate::files::Lock;
use crate::log::LogObserver;
use crate::log::frame::{self, BLOCK, Stamp};
use crate::log::group::{self, GroupHeader, HardState};
use crate::log::index::GroupLocation;
use crate::log::pool::Pool;
use crate::log::recover::Recovered;
use crate::log::segment::{DATA_OFFSET, Segment};
use crate::log::segment_log::{LogOptions, SegmentLog};
use crate::rt::Instant;
use crate::types::{Entry, LogId, Vote};
use openraft::entry::RaftEntry;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::mpsc;

/// The changes that the next group will hold, besides the hard state.
#[derive(Default)]
struct StagedGroup {
    /// See [`GroupHeader::truncate`].
    truncate: Option<Option<u64>>,
    /// The index of the first entry, if there is one.
    first: u64,
    count: u64,
    /// The encoded entries.
    records: Vec<u8>,
    /// Whether anything staged, here or in the hard state, must be made durable.
    needs_sync: bool,
}

impl StagedGroup {
    fn header(&self, hard_state: HardState) -> GroupHeader {
        GroupHeader { hard_state, truncate: self.truncate, first: self.first, count: self.count }
    }

    fn clear(&mut self) {
        self.truncate = None;
        self.count = 0;
        self.records.clear();
        self.needs_sync = false;
    }
}

/// Must not be used after any error, because the state on disk is then unknown.
pub struct Appender {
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
    staged: StagedGroup,
    /// Reused for the frame of each group.
    frame: Vec<u8>,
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
            staged: StagedGroup::default(),
            frame: Vec::new(),
        };

        if this.segments.is_empty() {
            this.next_segment(0)?;
        }
        this.retire()?;

        Ok(this)
    }

    pub(crate) fn observer(&self) -> Arc<dyn LogObserver> {
        self.options.observer.clone()
    }

    pub fn append(&mut self, entry: &Entry) -> io::Result<()> {
        let index = entry.index();
        let next = self.last.map_or(0, |last| last + 1);
        if index != next {
            let message = format!("log entry {index} appended out of order, expected {next}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }

        if self.staged.records.len() > self.options.group_bytes {
            self.commit()?;
        }
        if self.staged.count == 0 {
            self.staged.first = index;
        }

        let encrypted = self.options.cipher.as_ref().map_or(Ok(None), |cipher| cipher.encrypt_entry(entry))?;
        group::push_entry(encrypted.as_ref().unwrap_or(entry), &mut self.staged.records)?;
        self.staged.count += 1;
        self.last = Some(index);
        self.staged.needs_sync = true;

        Ok(())
    }

    pub fn set_vote(&mut self, vote: Vote) {
        self.hard_state.vote = Some(vote);
        self.staged.needs_sync = true;
    }

    /// Written with the next group; the commit index need not be durable.
    pub fn set_committed(&mut self, committed: Option<LogId>) {
        self.hard_state.committed = committed;
    }

    /// Removes all entries after an index.
    pub fn truncate(&mut self, after: Option<u64>) -> io::Result<()> {
        if self.staged.count > 0 || self.staged.truncate.is_some() {
            self.commit()?;
        }
        self.staged.truncate = Some(after);
        self.last = after;
        self.staged.needs_sync = true;
        Ok(())
    }

    /// Removes all entries up to and including `upto`, which may be beyond the last entry.
    pub fn purge(&mut self, upto: LogId) -> io::Result<()> {
        if self.last.is_none_or(|last| last < upto.index()) {
            // All staged entries are purged, and later ones start after `upto`.
            self.flush()?;
            self.last = Some(upto.index());
        }
        self.hard_state.purged = Some(upto);
        self.staged.needs_sync = true;
        Ok(())
    }

    /// Writes the staged changes if any of them must be durable.
    pub fn flush(&mut self) -> io::Result<()> {
        if self.staged.needs_sync { self.commit() } else { Ok(()) }
    }

    /// Creates all [`LogOptions::max_spares`] files now. A log that fits into them never needs free disk space again.
    pub fn create_spares(&self) -> io::Result<()> {
        self.pool.fill()
    }

    /// Switches to a brand-new file. Older files are deleted rather than recycled once they are no longer needed.
    pub fn renew(&mut self) -> io::Result<()> {
        if self.staged.count > 0 || self.staged.needs_sync {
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
    pub fn remove_old_files(&mut self) -> io::Result<()> {
        self.retire()?;
        self.pool.retire(std::iter::empty())?;
        let used = self.segments.iter().filter(|segment| self.pool.is_old(&segment.name)).count();
        // Without a sync, a power loss could bring deleted files back.
        self.pool.sync()?;
        self.log.set_old_files(used + self.pool.old_files());
        Ok(())
    }

    /// Writes everything staged and records in the manifest that it is durable.
    pub fn close(mut self) -> io::Result<()> {
        if self.staged.needs_sync || self.hard_state != self.written {
            self.commit()?;
        }
        if let Some(pending) = self.pending.take() {
            // Wait for the background job: it must not touch the log's files after close.
            let _ = pending.recv();
        }
        self.log.set_durable(self.next_group - 1)
    }

    /// Writes the staged changes and the hard state as one group, and returns once it is durable.
    fn commit(&mut self) -> io::Result<()> {
        let segment = self.segment_with_room()?;
        self.hard_state.first_segment = self.oldest_live_segment().unwrap_or(segment.number);

        let header = self.staged.header(self.hard_state.clone());
        let location = self.write_group(&header, segment)?;
        self.log.index.lock().add(&header, location);

        self.written = self.hard_state.clone();
        self.staged.clear();
        self.free_oversized_buffers();

        self.retire()?;
        self.prepare_next();

        Ok(())
    }

    /// The segment for the staged group: the current one if the group fits, and otherwise a later one.
    fn segment_with_room(&mut self) -> io::Result<Arc<Segment>> {
        // The header names the oldest needed segment, which may be the one chosen here. Assume its longest encoding.
        let longest_header = self.staged.header(HardState { first_segment: u64::MAX, ..self.hard_state.clone() });
        let max_contents = group::encode_header(&longest_header)?.len() + self.staged.records.len();
        let max_length = frame::framed_len(max_contents) as u64;

        let fits = self.segments.back().is_some_and(|segment| self.end + max_length <= segment.size);
        if !fits {
            self.next_segment(max_length)?;
        }

        self.segments.back().cloned().ok_or_else(|| io::Error::other("the log has no segment to write to"))
    }

    /// The number of the oldest segment with a written entry that is not purged.
    fn oldest_live_segment(&self) -> Option<u64> {
        let purged = self.hard_state.purged.map(|id| id.index());

        self.log.index.lock().oldest_above(purged).map(|group| group.location.segment.number)
    }

    /// Durably appends the header and the staged entries to `segment`, with one write.
    fn write_group(&mut self, header: &GroupHeader, segment: Arc<Segment>) -> io::Result<GroupLocation> {
        let stamp = Stamp { number: self.next_group, incarnation: self.incarnation };
        let header = group::encode_header(header)?;
        let frame = encode_aligned(stamp, &[&header, &self.staged.records], &mut self.frame);

        let started = Instant::now();
        segment.file.write_durably(frame, self.end)?;
        self.options.observer.written(self.staged.count, started.elapsed());

        let location = GroupLocation { segment, offset: self.end, length: frame.len(), stamp };
        self.end += frame.len() as u64;
        self.next_group += 1;

        Ok(location)
    }

    fn free_oversized_buffers(&mut self) {
        if self.frame.capacity() > self.options.buffer_bytes {
            self.frame = Vec::new();
            self.staged.records = Vec::new();
        }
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

/// Encodes a frame into `buffer` at an address that is aligned to a block, as direct I/O requires.
fn encode_aligned<'a>(stamp: Stamp, parts: &[&[u8]], buffer: &'a mut Vec<u8>) -> &'a [u8] {
    let contents: usize = parts.iter().map(|part| part.len()).sum();

    // Reserve everything first, because growing would move the buffer.
    buffer.clear();
    buffer.reserve(BLOCK + frame::framed_len(contents));

    let padding = buffer.as_ptr().align_offset(BLOCK).min(BLOCK);
    buffer.resize(padding, 0);
    frame::encode(stamp, parts, buffer);

    &buffer[padding..]
}
