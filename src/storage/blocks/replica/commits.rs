//! Tells a follower of committed writes in batches.
//!
//! openraft announces each commit at once, in an append without entries. For a writer that syncs each write, that doubles
//! the messages, and each follower switches threads twice to apply one block. Nobody waits for a follower to apply a write,
//! and a commit index that is too low is always safe. Other entries are announced at once.

use crate::device::BLOCK_SIZE;
use crate::options::LogBudget;
use crate::types::{Entry, LogId, TypeConfig};
use futures::{Stream, StreamExt};
use openraft::EntryPayload;
use raftsman_raft::rt::{self, Instant};
use std::time::Duration;

const MAX_BATCH_BYTES: u64 = 256 << 10;

type Append = openraft::raft::AppendEntriesRequest<TypeConfig>;

/// What one follower has been told.
#[derive(Default)]
struct Announcements {
    committed: Option<LogId>,
    /// The log's cost of the writes that were sent since `committed` was announced.
    withheld_bytes: u64,
    /// The last entries that were sent were all writes.
    follows_write: bool,
}

impl Announcements {
    fn revise(&mut self, append: &mut Append, batch_bytes: u64) {
        if !append.entries.is_empty() {
            let bytes: Option<u64> = append.entries.iter().map(write_cost).sum();
            self.follows_write = bytes.is_some();
            self.withheld_bytes += bytes.unwrap_or(0);

            if self.follows_write && self.withheld_bytes <= batch_bytes && self.committed.is_some() {
                append.leader_commit = self.committed;
                return;
            }
        }

        self.committed = append.leader_commit;
        self.withheld_bytes = 0;
    }
}

/// `None` for any other entry.
fn write_cost(entry: &Entry) -> Option<u64> {
    let EntryPayload::Normal(command) = &entry.payload else { return None };
    let bytes = command.0.len() as u64;

    (bytes > BLOCK_SIZE).then_some(BLOCK_SIZE + bytes)
}

/// An append without entries that follows a write waits for `delay`, and is dropped if another append comes first.
pub(super) fn batch(
    appends: impl Stream<Item = Append> + Send + Unpin,
    delay: Duration,
    log: LogBudget,
) -> impl Stream<Item = Append> + Send {
    let batch_bytes = MAX_BATCH_BYTES.min(log.bytes / 6);

    futures::stream::unfold((appends.fuse(), Announcements::default()), move |(mut appends, mut told)| async move {
        let mut append = appends.next().await?;

        let deadline = Instant::now() + delay;
        while told.follows_write
            && append.entries.is_empty()
            && let Ok(Some(next)) = rt::timeout_at(deadline, appends.next()).await
        {
            append = next;
        }

        told.revise(&mut append, batch_bytes);
        Some((append, (appends, told)))
    })
}
