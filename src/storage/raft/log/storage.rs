//! openraft's `RaftLogStorage` on top of the segmented log.

use crate::alarm::Alarm;
use crate::log::LogObserver;
use crate::log::cache::Cache;
use crate::log::reader;
use crate::log::writer::{self, Write};
use crate::log::{LogReader, OpenLog, OperationCounter, SegmentLog};
use crate::rt::{Instant, Runner, Worker};
use crate::types::{Entry, LogId, LogTypes, Vote};
use openraft::OptionalSend;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tokio::sync::{Notify, mpsc, oneshot};

/// Proposals are rejected while more bytes than this are queued for the writer thread. Appending itself never blocks:
/// that would delay heartbeats, and a leader already bounds its unacknowledged entries.
const MAX_QUEUED_BYTES: usize = 64 << 20;

/// Maximum number of appends tracked for the commit latency metric.
const MAX_TIMED_APPENDS: usize = 4096;

/// State shared by the storage, the readers and the writer thread.
pub(crate) struct Shared {
    pub(crate) cache: Mutex<Cache>,
    pub(crate) state: Mutex<MemoryState>,
    /// Bytes of entries queued for the writer thread.
    pub(crate) queued_bytes: AtomicUsize,
    /// The writer thread is writing a group.
    pub(crate) writing: AtomicBool,
    pub(crate) operations: OperationCounter,
    /// Notified after each batch of writes.
    pub(crate) written: Notify,
    observer: Arc<dyn LogObserver>,
}

/// The log's bounds and the vote, kept in memory.
#[derive(Default)]
pub(crate) struct MemoryState {
    pub(crate) vote: Option<Vote>,
    pub(crate) purged: Option<LogId>,
    pub(crate) last: Option<LogId>,
    pub(crate) committed: Option<LogId>,
    /// Last index and start time of each append that is not known to be committed.
    appends: VecDeque<(u64, Instant)>,
}

/// The log storage. Clones share one log.
#[derive(Clone)]
pub struct LogStorage<C: LogTypes> {
    log: Arc<SegmentLog>,
    shared: Arc<Shared>,
    writes: mpsc::UnboundedSender<Write<C>>,
    alarm: Alarm,
}

impl<C: LogTypes> LogStorage<C> {
    /// Starts the writer thread, which exits when every clone of the storage is dropped.
    pub fn start(opened: OpenLog, cache_bytes: usize, runner: &Runner, alarm: &Alarm) -> io::Result<(Self, Worker)> {
        let OpenLog { log, appender, vote, committed, purged, last, operations } = opened;

        let mut cache = Cache::new(cache_bytes);
        cache.set_written(last.map(|last| last.index()));
        let state = Mutex::new(MemoryState { vote, purged, last, committed, appends: VecDeque::new() });
        let queued_bytes = AtomicUsize::new(0);
        let writing = AtomicBool::new(false);
        let observer = appender.observer();
        let shared = Arc::new(Shared {
            cache: Mutex::new(cache),
            state,
            queued_bytes,
            writing,
            operations,
            written: Notify::new(),
            observer,
        });

        let (writes, queue) = mpsc::unbounded_channel();
        let thread = runner.spawn_thread("raft-log", writer::run(appender, shared.clone(), queue, alarm.clone()))?;
        Ok((Self { log, shared, writes, alarm: alarm.clone() }, thread))
    }

    /// A handle that does not keep the writer thread alive.
    pub fn reader(&self) -> LogReader {
        LogReader::new(self.log.clone(), self.shared.clone(), self.alarm.clone())
    }

    /// The underlying log, for operations that do not go through Raft.
    pub fn log(&self) -> &SegmentLog {
        &self.log
    }

    /// Whether nothing was ever written.
    pub fn is_new(&self) -> bool {
        let state = self.shared.state.lock();
        state.last.is_none() && state.vote.is_none()
    }

    /// Index of the last purged entry.
    pub fn purged(&self) -> Option<u64> {
        self.shared.state.lock().purged.map(|purged| purged.index())
    }

    pub fn vote(&self) -> Option<Vote> {
        self.shared.state.lock().vote
    }

    /// Index of the newest entry; `None` while nothing was ever written.
    pub fn last_index(&self) -> Option<u64> {
        self.shared.state.lock().last.map(|last| last.index())
    }

    /// Index of the newest entry that Raft has reported as committed, which it does before applying it.
    pub fn committed_index(&self) -> Option<u64> {
        self.shared.state.lock().committed.map(|committed| committed.index())
    }

    /// Whether the disk is so far behind that proposals should be rejected.
    pub fn is_behind(&self) -> bool {
        self.shared.queued_bytes.load(Ordering::Relaxed) > MAX_QUEUED_BYTES
    }

    /// While a write is in progress, returns a counter of completed file operations.
    pub fn write_progress(&self) -> Option<u64> {
        self.shared.writing.load(Ordering::Acquire).then(|| self.shared.operations.count())
    }

    /// Stores a vote while Raft does not run yet.
    pub async fn preset_vote(&self, vote: Vote) -> io::Result<()> {
        self.request(|done| Write::Vote { vote, done }).await?;
        self.shared.state.lock().vote = Some(vote);
        Ok(())
    }

    /// Purges, and waits until that is durable.
    pub async fn purge_durably(&self, upto: LogId) -> io::Result<()> {
        self.purge_memory(upto);
        self.request(|done| Write::Purge { upto, done: Some(done) }).await
    }

    /// Switches the log to new files; see [`SegmentLog::old_files`].
    pub async fn renew(&self) -> io::Result<()> {
        self.request(|done| Write::Renew { done }).await
    }

    /// Deletes old files that are no longer needed.
    pub async fn remove_old_files(&self) -> io::Result<()> {
        self.request(|done| Write::RemoveOldFiles { done }).await
    }

    /// Drops the in-memory state for entries up to `upto`.
    fn purge_memory(&self, upto: LogId) {
        self.shared.cache.lock().purge(upto.index());
        let mut state = self.shared.state.lock();
        state.purged = Some(upto);
        if state.last.is_none_or(|last| last.index() < upto.index()) {
            state.last = Some(upto);
        }
        state.appends.retain(|(last, _)| *last > upto.index());
    }

    fn send(&self, write: Write<C>) -> io::Result<()> {
        self.writes.send(write).map_err(|_| stopped())
    }

    async fn request(&self, write: impl FnOnce(oneshot::Sender<io::Result<()>>) -> Write<C>) -> io::Result<()> {
        let (done, response) = oneshot::channel();
        self.send(write(done))?;
        response.await.map_err(|_| stopped())?
    }
}

fn stopped() -> io::Error {
    io::Error::other("the log writer has stopped")
}

impl<C: LogTypes> RaftLogStorage<C> for LogStorage<C> {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<C>, io::Error> {
        let state = self.shared.state.lock();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.preset_vote(*vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        // Need not be durable: it is written with the next append.
        let mut state = self.shared.state.lock();
        state.committed = committed;
        let Some(upto) = committed.map(|id| id.index()) else { return Ok(()) };
        let now = Instant::now();
        while let Some(&(_, start)) = state.appends.front().filter(|(last, _)| *last <= upto) {
            self.shared.observer.committed(now - start);
            state.appends.pop_front();
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.state.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let mut bytes = 0;
        let committed = {
            let mut cache = self.shared.cache.lock();
            for entry in &entries {
                let size = reader::size(entry);
                bytes += size;
                cache.push(entry.clone(), size);
            }

            let mut state = self.shared.state.lock();
            if let Some(last) = entries.last() {
                state.last = Some(last.log_id());
                if state.appends.len() < MAX_TIMED_APPENDS {
                    state.appends.push_back((last.index(), Instant::now()));
                }
            }
            state.committed
        };

        self.shared.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.shared.observer.queued(bytes);
        self.send(Write::Append { entries, bytes, committed, done: callback })
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let after = last_log_id.map(|id| id.index());
        self.shared.cache.lock().truncate_after(after);
        {
            let mut state = self.shared.state.lock();
            state.last = last_log_id;
            state.appends.retain(|(last, _)| after.is_some_and(|after| *last <= after));
        }
        // Wait for it: the next entries reuse these indexes, and the cache must not mistake the old ones on disk for
        // them.
        self.request(|done| Write::Truncate { after, done }).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.purge_memory(upto);
        // Do not wait: later writes are ordered after this one, and the caller also sends heartbeats.
        self.send(Write::Purge { upto, done: None })
    }
}
