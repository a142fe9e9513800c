//! Group commit: merges concurrent writes of leader tasks and nodes into one Raft entry, because an entry costs the
//! masters more than its content does. A conflict fails only its own write.

use super::key_locks::key_of;
use parking_lot::Mutex;
use raftsman_state::store::{Store, StoreError};
use raftsman_state::{Key, Op, Outcome, Txn};
use raftsman_util::panic_guard;
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use tokio::sync::oneshot;

/// Maximum batches in flight. Writes that arrive meanwhile queue for the next.
const MAX_IN_FLIGHT: usize = 2;
const MAX_BATCH_WRITES: usize = 128;
/// Maximum object bytes per batch, unless a single write is larger.
const MAX_BATCH_BYTES: usize = 512 << 10;
/// Maximum queued writes. Further ones fail as if the store were overloaded.
const MAX_PENDING: usize = 16 << 10;
/// After this many conflicts, the rest of a batch is proposed individually.
const MAX_BATCH_CONFLICTS: usize = 4;

type ProposeResult = Result<Outcome, StoreError>;

struct PendingWrite {
    txn: Txn,
    reply: oneshot::Sender<ProposeResult>,
}

#[derive(Default)]
struct Queue {
    pending: VecDeque<PendingWrite>,
    in_flight: usize,
}

/// Batches concurrent writes.
#[derive(Default)]
pub(super) struct WriteBatcher(Mutex<Queue>);

impl WriteBatcher {
    /// Proposes a transaction as part of a batch. Its outcome is the same as if it were proposed alone.
    pub(super) async fn propose(self: &Arc<Self>, store: &Arc<dyn Store>, txn: Txn) -> ProposeResult {
        let (reply, receiver) = oneshot::channel();
        let spawns_worker = {
            let mut queue = self.0.lock();
            if queue.pending.len() >= MAX_PENDING {
                queue.pending.retain(|pending_write| !pending_write.reply.is_closed());
            }
            if queue.pending.len() >= MAX_PENDING {
                return Err(StoreError::Overloaded(format!("{MAX_PENDING} writes are waiting")));
            }
            queue.pending.push_back(PendingWrite { txn, reply });
            let spawns_worker = queue.in_flight < MAX_IN_FLIGHT;
            queue.in_flight += usize::from(spawns_worker);
            spawns_worker
        };
        if spawns_worker {
            // A separate task, so that a cancelled caller does not stop other writes.
            tokio::spawn(self.clone().run_worker(store.clone()));
        }
        receiver.await.unwrap_or(Err(StoreError::Closed))
    }

    async fn run_worker(self: Arc<Self>, store: Arc<dyn Store>) {
        loop {
            let batch = {
                let mut queue = self.0.lock();
                let batch = next_batch(&mut queue.pending);
                queue.in_flight -= usize::from(batch.is_empty());
                batch
            };
            if batch.is_empty() {
                return;
            }
            // A panic fails this batch but not later ones.
            let context = "committing a write batch; its outcome is unknown";
            panic_guard::catch_async("write-batcher", context, commit_batch(&*store, batch)).await;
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

fn size(txn: &Txn) -> usize {
    let bytes = |op: &Op| if let Op::Put { body, .. } = op { body.json.len() } else { 0 };
    txn.ops.iter().map(bytes).sum()
}

/// Takes the next batch. No write in it reads or writes a key that an earlier one writes, so the batch is equivalent to
/// applying them in order.
fn next_batch(pending: &mut VecDeque<PendingWrite>) -> Vec<PendingWrite> {
    let (mut batch, mut deferred) = (Vec::new(), VecDeque::new());
    let (mut written, mut bytes) = (HashSet::<Key>::new(), 0);
    while batch.len() < MAX_BATCH_WRITES
        && let Some(next) = pending.pop_front()
    {
        // Cancelled before it was proposed.
        if next.reply.is_closed() {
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
            deferred.push_back(next);
        }
    }
    deferred.append(pending);
    *pending = deferred;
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
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::{Body, Compare};
    use std::time::Duration;

    fn key(name: &str) -> Key {
        Key::new(&"configmaps".into(), "d", name)
    }

    fn put(name: &str, compares: Vec<Compare>) -> Txn {
        let put = Op::Put { key: key(name), meta: Arc::default(), body: Body::plain("{}") };
        Txn { compares, ops: vec![put], origin: None }
    }

    fn pending_queue(txns: Vec<Txn>) -> (VecDeque<PendingWrite>, Vec<oneshot::Receiver<ProposeResult>>) {
        let enqueue = |txn| {
            let (reply, receiver) = oneshot::channel();
            (PendingWrite { txn, reply }, receiver)
        };
        txns.into_iter().map(enqueue).unzip()
    }

    #[test]
    fn dependent_writes_go_into_later_batches() {
        let (mut queue, _receivers) = pending_queue(vec![
            put("a", vec![]),
            put("a", vec![]),
            put("b", vec![Compare::Absent(key("a"))]),
            put("c", vec![Compare::Absent(key("b"))]),
        ]);
        let names = |batch: Vec<PendingWrite>| -> Vec<String> {
            batch
                .iter()
                .filter_map(|pending_write| written_key(&pending_write.txn.ops[0]))
                .map(|key| key.name().to_owned())
                .collect()
        };
        assert_eq!(names(next_batch(&mut queue)), ["a", "c"]);
        assert_eq!(names(next_batch(&mut queue)), ["a"]);
        assert_eq!(names(next_batch(&mut queue)), ["b"]);
        assert!(next_batch(&mut queue).is_empty());
    }

    #[test]
    fn cancelled_write_is_not_proposed() {
        let (mut queue, mut receivers) = pending_queue(vec![put("a", vec![]), put("b", vec![])]);
        drop(receivers.remove(0));
        let batch = next_batch(&mut queue);
        assert_eq!(
            batch.iter().filter_map(|pending_write| written_key(&pending_write.txn.ops[0])).collect::<Vec<_>>(),
            [&key("b")]
        );
    }

    #[tokio::test]
    async fn pending_queue_is_bounded() {
        let (queue, receivers) = pending_queue((0..MAX_PENDING).map(|n| put(&n.to_string(), vec![])).collect());
        let batcher = Arc::new(WriteBatcher(Mutex::new(Queue { pending: queue, in_flight: MAX_IN_FLIGHT })));
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let error = batcher.propose(&store, put("one", vec![])).await;
        assert!(matches!(error, Err(StoreError::Overloaded(_))));
        drop(receivers);
        assert!(batcher.propose(&store, put("one", vec![])).now_or_never().is_none());
        assert_eq!(batcher.0.lock().pending.len(), 1);
    }

    #[tokio::test]
    async fn each_write_in_a_batch_has_its_own_outcome() {
        let store = MemoryStore::default();
        store.propose(put("there", vec![])).await.unwrap();
        let wrong_term = |name: &str| put(name, vec![Compare::Term(u64::MAX), Compare::Absent(key(name))]);
        let new = |name: &str| put(name, vec![Compare::Absent(key(name))]);
        let (mut queue, receivers) =
            pending_queue(vec![new("a"), put("x", vec![]), new("there"), wrong_term("b"), new("c")]);
        commit_batch(&store, next_batch(&mut queue)).await;
        let mut outcomes = Vec::new();
        for reply in receivers {
            outcomes.push(reply.await.unwrap().unwrap());
        }
        assert_eq!(outcomes[0], Outcome::Committed(vec![2]));
        assert_eq!(outcomes[1], Outcome::Committed(vec![3]));
        assert_eq!(outcomes[2], Outcome::Failed { compare: 0, found: 1 });
        assert_eq!(outcomes[3], Outcome::Failed { compare: 0, found: 0 });
        assert_eq!(outcomes[4], Outcome::Committed(vec![4]));
    }

    #[tokio::test(start_paused = true)]
    async fn panic_fails_only_its_own_batch() {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let batcher = Arc::new(WriteBatcher::default());
        let txn = |op| Txn { ops: vec![op], ..Txn::default() };
        // The revision offset is out of bounds, so applying this write panics.
        let body = Body { json: "{}".into(), at: Some(99) };
        for _ in 0..MAX_IN_FLIGHT {
            let malformed = Op::Put { key: key("odd"), meta: Arc::default(), body: body.clone() };
            assert!(batcher.propose(&store, txn(malformed)).await.is_err());
        }
        let written = tokio::time::timeout(Duration::from_secs(1), batcher.propose(&store, put("a", vec![]))).await;
        assert!(matches!(written, Ok(Ok(Outcome::Committed(_)))));
    }

    #[tokio::test]
    async fn concurrent_writes_all_commit() {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let batcher = Arc::new(WriteBatcher::default());
        let all = (0..1000).map(|n| {
            let (store, batcher) = (store.clone(), batcher.clone());
            async move { batcher.propose(&store, put(&n.to_string(), vec![])).await.unwrap() }
        });
        let revisions = futures::future::join_all(all).await.into_iter().map(|outcome| match outcome {
            Outcome::Committed(revisions) => revisions[0],
            _ => 0,
        });
        assert_eq!(revisions.collect::<HashSet<u64>>(), (1..=1000).collect());
    }
}
