//! Reads the log from the cache, or from disk for readers that lag behind it.

use crate::alarm::Alarm;
use crate::log::SegmentLog;
use crate::log::storage::Shared;
use crate::rt;
use crate::types::{Entry, LogId, LogTypes, Vote};
use openraft::entry::RaftEntry;
use openraft::{OptionalSend, RaftLogReader};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Approximate size limit of one read for replication.
const MAX_REPLICATION_BYTES: usize = 1 << 20;

/// Reads entries and the vote.
#[derive(Clone)]
pub struct LogReader {
    log: Arc<SegmentLog>,
    shared: Arc<Shared>,
    alarm: Alarm,
}

impl LogReader {
    pub(crate) fn new(log: Arc<SegmentLog>, shared: Arc<Shared>, alarm: Alarm) -> Self {
        Self { log, shared, alarm }
    }

    /// The newest durable vote.
    pub fn vote(&self) -> Option<Vote> {
        self.shared.state.lock().vote
    }

    /// The newest entry, which may not be durable yet.
    pub fn last(&self) -> Option<LogId> {
        self.shared.state.lock().last
    }

    pub fn purged(&self) -> Option<LogId> {
        self.shared.state.lock().purged
    }

    /// The disk space of the entries that are not purged, including those that wait to be written.
    pub fn bytes(&self) -> u64 {
        self.log.index.lock().bytes() + self.shared.queued_bytes.load(Ordering::Relaxed) as u64
    }

    /// The index up to which to purge, so that at most this many bytes remain on disk.
    pub fn purge_point(&self, retained_bytes: u64) -> Option<u64> {
        self.log.index.lock().purge_point(retained_bytes)
    }

    /// Whether the entry at this index, which must have been appended, is durable.
    pub fn is_durable(&self, index: u64) -> bool {
        self.shared.cache.lock().written_mark() >= Some(index)
    }

    /// Waits until a condition holds, which is checked after every write.
    ///
    /// # Errors
    ///
    /// The member's storage has failed.
    pub async fn wait_until(&self, condition: impl Fn(&Self) -> bool) -> io::Result<()> {
        loop {
            let written = self.shared.written.notified();
            if condition(self) {
                return Ok(());
            }

            tokio::select! {
                biased;
                () = written => {}
                reason = self.alarm.raised() => return Err(io::Error::other(reason)),
            }
        }
    }

    /// Frees the cached entries that are on disk.
    pub fn release_cache(&self) {
        let mut cache = self.shared.cache.lock();
        if let Some(written) = cache.written_mark() {
            cache.purge(written);
        }
    }

    /// Reads one request's worth of entries from `start`, or none if that is purged.
    pub async fn read_batch(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let entries = self.read(start, end, MAX_REPLICATION_BYTES).await?;
        // For replication: later entries must never be sent in the place of purged ones.
        Ok(if entries.first().is_some_and(|first| first.index() != start) { Vec::new() } else { entries })
    }

    /// Reads the entries in `start..end` that are not purged, stopping once they exceed `limit` bytes.
    pub async fn read(&self, start: u64, end: u64, limit: usize) -> io::Result<Vec<Entry>> {
        // Purged entries may still be on disk if the writer has not processed the purge yet.
        let purged = self.shared.state.lock().purged;
        let start = start.max(purged.map_or(0, |purged| purged.index() + 1));
        if start >= end {
            return Ok(Vec::new());
        }

        let (cached, first) = {
            let cache = self.shared.cache.lock();
            (cache.range(start, end), cache.first())
        };
        let disk_end = first.map_or(end, |first| first.min(end));
        if start >= disk_end {
            return ensure_contiguous(truncate_to_bytes(cached, limit));
        }

        let log = self.log.clone();
        let read = rt::blocking(move || log.range(start, disk_end, limit)).await?;
        let mut entries = read.inspect_err(|error| self.alarm.raise("failed to read the Raft log", error))?;
        if entries.last().is_none_or(|last| last.index() + 1 == disk_end) {
            entries.extend(cached);
        }

        ensure_contiguous(truncate_to_bytes(entries, limit))
    }
}

/// Returns the entries if their indexes are consecutive; a gap means corruption.
fn ensure_contiguous(entries: Vec<Entry>) -> io::Result<Vec<Entry>> {
    match entries.windows(2).find(|pair| pair[0].index() + 1 != pair[1].index()) {
        None => Ok(entries),
        Some(pair) => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("log: gap between entries {} and {}", pair[0].index(), pair[1].index()),
        )),
    }
}

fn truncate_to_bytes(mut entries: Vec<Entry>, limit: usize) -> Vec<Entry> {
    let mut bytes = 0;
    let keep = entries.iter().take_while(|entry| {
        let fits = bytes <= limit;
        bytes += size(entry);
        fits
    });
    let keep = keep.count();
    entries.truncate(keep);
    entries
}

/// Approximate size of an entry, in bytes.
pub(crate) fn size(entry: &Entry) -> usize {
    match &entry.payload {
        openraft::EntryPayload::Normal(command) => command.0.len() + 64,
        _ => 128,
    }
}

impl<C: LogTypes> RaftLogReader<C> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };

        self.read(start, end, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.read_batch(start, end).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.vote())
    }
}
