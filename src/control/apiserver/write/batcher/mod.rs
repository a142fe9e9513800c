//! Group commit: merges concurrent writes into one Raft entry, because an entry costs the masters more than its content
//! does. A conflict fails only its own write. Namespaces take turns, so a burst in one does not delay the others.

use super::plan::key_of;
use parking_lot::Mutex;
use raftsman_state::store::{Store, StoreError};
use raftsman_state::{Compare, Key, Op, Outcome, Txn, View};
use raftsman_util::fair_queue::FairQueue;
use raftsman_util::panic_guard;
use raftsman_util::task;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Maximum batches in flight. Writes that arrive meanwhile queue for the next.
const MAX_IN_FLIGHT: usize = 2;
const MAX_BATCH_WRITES: usize = 128;
/// Maximum object bytes per batch, unless a single write is larger.
const MAX_BATCH_BYTES: usize = 512 << 10;
/// Maximum queued writes. Further ones fail as if the store were overloaded.
const MAX_PENDING: usize = 32 << 10;
/// Lower than [`MAX_PENDING`], so that one namespace cannot fill the queue.
const MAX_PENDING_PER_NAMESPACE: usize = 16 << 10;
/// A batch is closed once this many writes did not fit into it.
const MAX_DEFERRED: usize = 128;
/// How long a batch of clients' writes counts as in flight. While there is no leader, a client would otherwise wait for the
/// timeout of earlier writes before its own begins.
const CLIENT_SLOT_TIMEOUT: Duration = Duration::from_millis(100);
/// After this many conflicts, the rest of a batch is proposed individually.
const MAX_BATCH_CONFLICTS: usize = 4;

type ProposeResult = Result<Outcome, StoreError>;

struct PendingWrite {
    txn: Txn,
    reply: oneshot::Sender<ProposeResult>,
}

#[derive(Default)]
struct Queue {
    pending: FairQueue<PendingWrite>,
    in_flight: usize,
}

impl Queue {
    fn is_full(&self, namespace: &str) -> bool {
        self.pending.len() >= MAX_PENDING || self.pending.len_of(namespace) >= MAX_PENDING_PER_NAMESPACE
    }
}

/// Batches concurrent writes. A write is proposed at once while fewer than [`MAX_IN_FLIGHT`] batches are in flight.
#[derive(Default)]
pub(super) struct WriteBatcher {
    queue: Mutex<Queue>,
    /// The time after which a batch no longer holds back the next one.
    slot_timeout: Option<Duration>,
}

impl WriteBatcher {
    pub(super) fn for_clients() -> Self {
        Self { queue: Mutex::default(), slot_timeout: Some(CLIENT_SLOT_TIMEOUT) }
    }

    /// Proposes a transaction as part of a batch. It commits or fails as it would alone; of several failing compares, any may
    /// be reported.
    pub(super) async fn propose(self: &Arc<Self>, store: &Arc<dyn Store>, txn: Txn) -> ProposeResult {
        let (reply, receiver) = oneshot::channel();
        let spawns_worker = {
            let key = first_key(&txn);
            let namespace = key.as_ref().map_or("", Key::namespace);
            let mut queue = self.queue.lock();
            if queue.is_full(namespace) {
                queue.pending.retain(|pending_write| !pending_write.reply.is_closed());
            }
            if queue.is_full(namespace) {
                return Err(StoreError::Overloaded(format!("{} writes are waiting", queue.pending.len())));
            }

            queue.pending.push(namespace, PendingWrite { txn, reply });
            let spawns_worker = queue.in_flight < MAX_IN_FLIGHT;
            queue.in_flight += usize::from(spawns_worker);
            spawns_worker
        };

        if spawns_worker {
            // A separate task, so that a cancelled caller does not stop other writes.
            task::spawn(self.clone().run_worker(store.clone()));
        }

        receiver.await.unwrap_or(Err(StoreError::Closed))
    }

    async fn run_worker(self: Arc<Self>, store: Arc<dyn Store>) {
        loop {
            let batch = {
                let view = store.view();
                let mut queue = self.queue.lock();
                let batch = next_batch(&mut queue.pending, &view);
                queue.in_flight -= usize::from(batch.is_empty());
                batch
            };
            if batch.is_empty() {
                return;
            }

            let store = store.clone();
            let mut commit = Box::pin(async move {
                // A panic fails this batch but not later ones.
                let context = "committing a write batch; its outcome is unknown";
                panic_guard::catch_async("write-batcher", context, commit_batch(&*store, batch)).await;
            });

            let Some(timeout) = self.slot_timeout else {
                commit.await;
                continue;
            };
            if tokio::time::timeout(timeout, &mut commit).await.is_err() {
                task::spawn(commit);
            }
        }
    }
}

/// The key that an operation writes; `None` if it affects more than one.
fn written_key(op: &Op) -> Option<&Key> {
    match op {
        Op::Put { key, .. } | Op::Delete { key } => Some(key),
        Op::Compact { .. } | Op::BeginEpoch { .. } => None,
    }
}

/// The key of the object that a write is about. Its namespace decides where the write is queued.
fn first_key(txn: &Txn) -> Option<Key> {
    txn.ops.first().and_then(written_key).cloned()
}

fn size(txn: &Txn) -> usize {
    let bytes = |op: &Op| if let Op::Put { body, .. } = op { body.json.len() } else { 0 };
    txn.ops.iter().map(bytes).sum()
}

/// The outcome of a transaction that expects a revision which `view` shows to be superseded. Revisions only grow, so it can
/// never commit.
fn superseded(txn: &Txn, view: &View) -> Option<Outcome> {
    txn.compares.iter().enumerate().find_map(|(index, compare)| {
        let Compare::Revision(key, expected) = compare else { return None };
        let revision = view.get(key)?.revision;
        (revision > *expected).then_some(Outcome::Failed { compare: index, found: revision })
    })
}

/// Takes the next batch. No write in it reads or writes a key that an earlier one writes, so the batch is equivalent to
/// applying them in order. Superseded writes fail here, because a conflict in the store makes the whole batch be proposed again.
fn next_batch(pending: &mut FairQueue<PendingWrite>, view: &View) -> Vec<PendingWrite> {
    let mut batch = Vec::new();
    let mut deferred = Vec::new();
    let mut written = HashSet::<Key>::new();
    let mut bytes = 0;

    while batch.len() < MAX_BATCH_WRITES
        && deferred.len() < MAX_DEFERRED
        && let Some(next) = pending.pop()
    {
        // Cancelled before it was proposed.
        if next.reply.is_closed() {
            continue;
        }
        if let Some(outcome) = superseded(&next.txn, view) {
            let _ = next.reply.send(Ok(outcome));
            continue;
        }

        let size = size(&next.txn);
        let is_disjoint = |op: &Op| written_key(op).is_some_and(|key| !written.contains(key));
        let fits = bytes + size <= MAX_BATCH_BYTES
            && next.txn.ops.iter().all(is_disjoint)
            && next.txn.compares.iter().filter_map(key_of).all(|key| !written.contains(key));

        if fits || batch.is_empty() {
            bytes += size;
            written.extend(next.txn.ops.iter().filter_map(written_key).cloned());
            let is_exclusive = next.txn.ops.iter().any(|op| written_key(op).is_none());
            batch.push(next);
            if is_exclusive {
                break;
            }
        } else {
            deferred.push(next);
        }
    }

    // The first deferred write opens the next batch, which takes it whatever its size.
    for write in deferred.into_iter().rev() {
        let key = first_key(&write.txn);
        pending.put_back(key.as_ref().map_or("", Key::namespace), write);
    }

    batch
}

/// Commits a batch and sends each write its own outcome.
async fn commit_batch(store: &dyn Store, mut batch: Vec<PendingWrite>) {
    for _ in 0..MAX_BATCH_CONFLICTS {
        if batch.len() < 2 {
            break;
        }

        let compares = batch.iter().flat_map(|pending_write| pending_write.txn.compares.iter().cloned()).collect();
        let ops = batch.iter().flat_map(|pending_write| pending_write.txn.ops.iter().cloned()).collect();
        match store.propose(Txn { compares, ops, origin: None }).await {
            Ok(Outcome::Committed(revisions)) => {
                let mut revisions = revisions.into_iter();
                for pending_write in batch {
                    let share = revisions.by_ref().take(pending_write.txn.ops.len()).collect();
                    let _ = pending_write.reply.send(Ok(Outcome::Committed(share)));
                }
                return;
            }
            // Fail only the conflicting write, and retry the rest.
            Ok(Outcome::Failed { mut compare, found }) => {
                let failed = batch.iter().position(|pending_write| {
                    let share = pending_write.txn.compares.len();
                    let is_match = compare < share;
                    compare -= if is_match { 0 } else { share };
                    is_match
                });

                if let Some(at) = failed {
                    let _ = batch.remove(at).reply.send(Ok(Outcome::Failed { compare, found }));
                }
            }
            Err(StoreError::TooLarge { .. } | StoreError::Overloaded(_) | StoreError::Full(_)) => break,
            other => {
                batch.into_iter().for_each(|pending_write| drop(pending_write.reply.send(other.clone())));
                return;
            }
        }
    }

    let individually = batch
        .into_iter()
        .map(|pending_write| async move { drop(pending_write.reply.send(store.propose(pending_write.txn).await)) });
    futures::future::join_all(individually).await;
}

#[cfg(test)]
mod tests;
