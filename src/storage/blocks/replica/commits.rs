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
    has_sent_write: bool,
    /// The last entry sent that is no write. Somebody may wait for the follower to apply it.
    awaited: Option<LogId>,
}

impl Announcements {
    fn may_withhold(&self) -> bool {
        self.has_sent_write && self.committed.is_some() && self.committed >= self.awaited
    }

    fn revise(&mut self, append: &mut Append, batch_bytes: u64) {
        for entry in &append.entries {
            match write_cost(entry) {
                Some(bytes) => {
                    self.has_sent_write = true;
                    self.withheld_bytes += bytes;
                }
                None => self.awaited = Some(entry.log_id),
            }
        }

        if !append.entries.is_empty() && self.may_withhold() && self.withheld_bytes <= batch_bytes {
            append.leader_commit = self.committed;
        } else {
            self.committed = append.leader_commit;
            self.withheld_bytes = 0;
        }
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
        while told.may_withhold()
            && append.entries.is_empty()
            && let Ok(Some(next)) = rt::timeout_at(deadline, appends.next()).await
        {
            append = next;
        }

        told.revise(&mut append, batch_bytes);
        Some((append, (appends, told)))
    })
}
