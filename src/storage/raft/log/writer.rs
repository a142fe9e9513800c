//! The log writer thread: drains the queue, writes it as one group, and completes the callbacks.

use crate::alarm::Alarm;
use crate::log::appender::Appender;
use crate::log::storage::Shared;
use crate::rt;
use crate::types::{Entry, LogId, LogTypes, Vote};
use openraft::entry::RaftEntry;
use openraft::storage::IOFlushed;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{mpsc, oneshot};

/// A queued write. Writes are processed in the order in which Raft issued them.
pub(crate) enum Write<C: LogTypes> {
    /// Entries, their size in memory, and the commit index known before them.
    Append {
        entries: Vec<Entry>,
        bytes: usize,
        committed: Option<LogId>,
        done: IOFlushed<C>,
    },
    Vote {
        vote: Vote,
        done: oneshot::Sender<io::Result<()>>,
    },
    Truncate {
        after: Option<u64>,
        done: oneshot::Sender<io::Result<()>>,
    },
    Purge {
        upto: LogId,
        done: Option<oneshot::Sender<io::Result<()>>>,
    },
    /// Switches to new files.
    Renew {
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Deletes old files that are no longer needed.
    RemoveOldFiles {
        done: oneshot::Sender<io::Result<()>>,
    },
}

/// Maximum number of writes dequeued at once.
const MAX_BATCH: usize = 1024;

/// The callbacks waiting for a group to be written.
struct Waiters<C: LogTypes> {
    flushed: Vec<IOFlushed<C>>,
    responders: Vec<oneshot::Sender<io::Result<()>>>,
    bytes: usize,
}

impl<C: LogTypes> Waiters<C> {
    fn new() -> Self {
        Self { flushed: Vec::new(), responders: Vec::new(), bytes: 0 }
    }

    fn add(&mut self, write: Write<C>) {
        match write {
            Write::Append { bytes, done, .. } => {
                self.bytes += bytes;
                // Raft keeps a watermark, so the later notification supersedes the earlier one.
                if let (Some(IOFlushed::Notify(_)), IOFlushed::Notify(_)) = (self.flushed.last(), &done) {
                    self.flushed.pop();
                }
                self.flushed.push(done);
            }
            Write::Vote { done, .. }
            | Write::Truncate { done, .. }
            | Write::Renew { done }
            | Write::RemoveOldFiles { done } => self.responders.push(done),
            Write::Purge { done, .. } => self.responders.extend(done),
        }
    }

    fn complete(self, failure: Option<&str>) {
        let result = || failure.map_or(Ok(()), |reason| Err(io::Error::other(reason.to_owned())));
        self.flushed.into_iter().for_each(|done| done.io_completed(result()));
        for done in self.responders {
            let _ = done.send(result());
        }
    }
}

/// Runs until all senders are gone; after a failed write every later one fails too.
pub(crate) async fn run<C: LogTypes>(
    mut log: Appender,
    shared: Arc<Shared>,
    mut writes: mpsc::UnboundedReceiver<Write<C>>,
    alarm: Alarm,
) {
    let mut batch = Vec::with_capacity(MAX_BATCH);
    let mut failure: Option<String> = None;
    while writes.recv_many(&mut batch, MAX_BATCH).await > 0 {
        let mut waiters = Waiters::new();
        if failure.is_some() {
            batch.drain(..).for_each(|write| waiters.add(write));
        } else {
            let mut written = shared.cache.lock().written_mark();

            shared.operations.increment();
            shared.writing.store(true, Ordering::Release);
            let result = write(&mut log, batch.drain(..), &mut waiters, &mut written);
            rt::step().await;
            shared.writing.store(false, Ordering::Release);

            match result {
                Ok(()) => shared.cache.lock().set_written(written),
                Err(error) => {
                    alarm.raise("failed to write the Raft log", &error);
                    failure = Some(error.to_string());
                }
            }
        }

        shared.queued_bytes.fetch_sub(waiters.bytes, Ordering::Relaxed);
        waiters.complete(failure.as_deref());
        shared.written.notify_waiters();
    }

    log.set_committed(shared.state.lock().committed);
    if failure.is_none()
        && let Err(error) = log.close()
    {
        tracing::warn!(%error, "the Raft log was not closed cleanly");
    }
}

/// On success all writes are durable; after an error none may be relied on. Either way, all their callbacks are added
/// to `waiters`.
fn write<C: LogTypes>(
    log: &mut Appender,
    writes: impl Iterator<Item = Write<C>>,
    waiters: &mut Waiters<C>,
    written: &mut Option<u64>,
) -> io::Result<()> {
    let mut result = Ok(());
    for write in writes {
        if result.is_ok() {
            result = stage(log, &write, written);
        }
        waiters.add(write);
    }

    result?;
    log.flush()
}

fn stage<C: LogTypes>(log: &mut Appender, write: &Write<C>, written: &mut Option<u64>) -> io::Result<()> {
    match write {
        Write::Append { entries, committed, .. } => {
            log.set_committed(*committed);
            for entry in entries {
                log.append(entry)?;
                *written = Some(entry.index());
            }

            Ok(())
        }
        Write::Vote { vote, .. } => {
            log.set_vote(*vote);
            Ok(())
        }
        Write::Truncate { after, .. } => {
            *written = *after;
            log.truncate(*after)
        }
        Write::Purge { upto, .. } => log.purge(*upto),
        Write::Renew { .. } => log.renew(),
        Write::RemoveOldFiles { .. } => log.remove_old_files(),
    }
}
