//! What duties and nodes write at the same time goes through the log as one transaction: to the masters an entry costs more than
//! what is in it.

use super::turns::key_of;
use futures::FutureExt as _;
use parking_lot::Mutex;
use raftsman_state::{Key, Op, Outcome, Txn};
use raftsman_store::border::{Store, StoreError};
use std::collections::{HashSet, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Transactions under way at once. What comes meanwhile gathers for the next.
const UNDER_WAY: usize = 2;
/// Writes in one transaction at most.
const WRITES: usize = 128;
/// Bytes of objects in one transaction, unless one write alone has more.
const BYTES: usize = 512 << 10;
/// Writes that wait at most. Further ones are refused, as by a store whose queues are full.
const WAITING: usize = 16 << 10;
/// Refusals after which what is left of a group is no longer written together.
const REFUSALS: usize = 4;

type Answer = Result<Outcome, StoreError>;

struct Waiting {
    txn: Txn,
    answer: oneshot::Sender<Answer>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Waiting>,
    under_way: usize,
}

/// Who waits to be written.
#[derive(Default)]
pub(super) struct Together(Mutex<Queue>);

impl Together {
    /// Has a transaction applied with others; its outcome is as if it were alone.
    pub(super) async fn propose(self: &Arc<Self>, store: &Arc<dyn Store>, txn: Txn) -> Answer {
        let (answer, answered) = oneshot::channel();
        let begins = {
            let mut queue = self.0.lock();
            if queue.waiting.len() >= WAITING {
                queue.waiting.retain(|one| !one.answer.is_closed());
            }
            if queue.waiting.len() >= WAITING {
                return Err(StoreError::Overloaded(format!("{WAITING} writes are waiting")));
            }
            queue.waiting.push_back(Waiting { txn, answer });
            let begins = queue.under_way < UNDER_WAY;
            queue.under_way += usize::from(begins);
            begins
        };
        if begins {
            // Apart from the caller: whoever gives up waiting stops nobody else's write.
            tokio::spawn(self.clone().carry(store.clone()));
        }
        answered.await.unwrap_or(Err(StoreError::Closed))
    }

    async fn carry(self: Arc<Self>, store: Arc<dyn Store>) {
        loop {
            let group = {
                let mut queue = self.0.lock();
                let group = gather(&mut queue.waiting);
                queue.under_way -= usize::from(group.is_empty());
                group
            };
            if group.is_empty() {
                return;
            }
            // A panic ends this group, and not all that come after it.
            if AssertUnwindSafe(write(&*store, group)).catch_unwind().await.is_err() {
                tracing::error!("writing a group panicked: whether it is written is not known");
            }
        }
    }
}

/// The key that an operation changes; `None` for what concerns more than one.
fn changed(op: &Op) -> Option<&Key> {
    match op {
        Op::Put { key, .. } | Op::Delete { key } => Some(key),
        Op::Compact { .. } | Op::BeginEpoch { .. } => None,
    }
}

fn size(txn: &Txn) -> usize {
    let bytes = |op: &Op| if let Op::Put { body, .. } = op { body.json.len() } else { 0 };
    txn.ops.iter().map(bytes).sum()
}

/// Takes the next that can go together: none reads or writes what another before it writes, so that they are as good as one after
/// the other.
fn gather(waiting: &mut VecDeque<Waiting>) -> Vec<Waiting> {
    let (mut group, mut later) = (Vec::new(), VecDeque::new());
    let (mut written, mut bytes) = (HashSet::<Key>::new(), 0);
    while group.len() < WRITES
        && let Some(next) = waiting.pop_front()
    {
        // Nobody waits for it any more, and it was not begun.
        if next.answer.is_closed() {
            continue;
        }
        let size = size(&next.txn);
        let apart = |op: &Op| changed(op).is_some_and(|key| !written.contains(key));
        let fits = bytes + size <= BYTES
            && next.txn.ops.iter().all(apart)
            && next.txn.compares.iter().filter_map(key_of).all(|key| !written.contains(key));
        if fits || group.is_empty() {
            bytes += size;
            written.extend(next.txn.ops.iter().filter_map(changed).cloned());
            let alone = next.txn.ops.iter().any(|op| changed(op).is_none());
            group.push(next);
            if alone {
                break;
            }
        } else {
            later.push_back(next);
        }
    }
    later.append(waiting);
    *waiting = later;
    group
}

/// Writes a group, and tells each of it what became of its own.
async fn write(store: &dyn Store, mut group: Vec<Waiting>) {
    for _ in 0..REFUSALS {
        if group.len() < 2 {
            break;
        }
        let compares = group.iter().flat_map(|one| one.txn.compares.iter().cloned()).collect();
        let ops = group.iter().flat_map(|one| one.txn.ops.iter().cloned()).collect();
        match store.propose(Txn { compares, ops, origin: None }).await {
            Ok(Outcome::Committed(revisions)) => {
                let mut revisions = revisions.into_iter();
                for one in group {
                    let own = revisions.by_ref().take(one.txn.ops.len()).collect();
                    let _ = one.answer.send(Ok(Outcome::Committed(own)));
                }
                return;
            }
            // One that cannot be keeps no other from being.
            Ok(Outcome::Failed { mut compare, found }) => {
                let refused = group.iter().position(|one| {
                    let own = one.txn.compares.len();
                    let here = compare < own;
                    compare -= if here { 0 } else { own };
                    here
                });
                if let Some(at) = refused {
                    let _ = group.remove(at).answer.send(Ok(Outcome::Failed { compare, found }));
                }
            }
            Err(StoreError::TooLarge { .. } | StoreError::Overloaded(_) | StoreError::Full(_)) => break,
            other => {
                group.into_iter().for_each(|one| drop(one.answer.send(other.clone())));
                return;
            }
        }
    }
    let alone = group.into_iter().map(|one| async move { drop(one.answer.send(store.propose(one.txn).await)) });
    futures::future::join_all(alone).await;
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use raftsman_state::{Body, Compare};
    use raftsman_store::memory::MemoryStore;
    use std::time::Duration;

    fn key(name: &str) -> Key {
        Key::new(&"configmaps".into(), "d", name)
    }

    fn put(name: &str, compares: Vec<Compare>) -> Txn {
        let put = Op::Put { key: key(name), meta: Arc::default(), body: Body::plain("{}") };
        Txn { compares, ops: vec![put], origin: None }
    }

    fn waiting(txns: Vec<Txn>) -> (VecDeque<Waiting>, Vec<oneshot::Receiver<Answer>>) {
        let one = |txn| {
            let (answer, answered) = oneshot::channel();
            (Waiting { txn, answer }, answered)
        };
        txns.into_iter().map(one).unzip()
    }

    #[test]
    fn who_needs_what_another_writes_goes_later() {
        let (mut queue, _answers) = waiting(vec![
            put("a", vec![]),
            put("a", vec![]),
            put("b", vec![Compare::Absent(key("a"))]),
            put("c", vec![Compare::Absent(key("b"))]),
        ]);
        let names = |group: Vec<Waiting>| -> Vec<String> {
            group.iter().filter_map(|one| changed(&one.txn.ops[0])).map(|key| key.name().to_owned()).collect()
        };
        assert_eq!(names(gather(&mut queue)), ["a", "c"]);
        assert_eq!(names(gather(&mut queue)), ["a"]);
        assert_eq!(names(gather(&mut queue)), ["b"]);
        assert!(gather(&mut queue).is_empty());
    }

    #[test]
    fn what_was_given_up_before_it_was_begun_is_not_written() {
        let (mut queue, mut answers) = waiting(vec![put("a", vec![]), put("b", vec![])]);
        drop(answers.remove(0));
        let group = gather(&mut queue);
        assert_eq!(group.iter().filter_map(|one| changed(&one.txn.ops[0])).collect::<Vec<_>>(), [&key("b")]);
    }

    #[tokio::test]
    async fn while_nothing_can_be_written_only_so_many_wait() {
        let (queue, answers) = waiting((0..WAITING).map(|n| put(&n.to_string(), vec![])).collect());
        let together = Arc::new(Together(Mutex::new(Queue { waiting: queue, under_way: UNDER_WAY })));
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let refused = together.propose(&store, put("one", vec![])).await;
        assert!(matches!(refused, Err(StoreError::Overloaded(_))));
        drop(answers);
        assert!(together.propose(&store, put("one", vec![])).now_or_never().is_none());
        assert_eq!(together.0.lock().waiting.len(), 1);
    }

    #[tokio::test]
    async fn each_of_a_group_has_its_own_outcome() {
        let store = MemoryStore::default();
        store.propose(put("there", vec![])).await.unwrap();
        let free = |name: &str| put(name, vec![Compare::Term(u64::MAX), Compare::Absent(key(name))]);
        let new = |name: &str| put(name, vec![Compare::Absent(key(name))]);
        let (mut queue, answers) = waiting(vec![new("a"), put("x", vec![]), new("there"), free("b"), new("c")]);
        write(&store, gather(&mut queue)).await;
        let mut outcomes = Vec::new();
        for answer in answers {
            outcomes.push(answer.await.unwrap().unwrap());
        }
        assert_eq!(outcomes[0], Outcome::Committed(vec![2]));
        assert_eq!(outcomes[1], Outcome::Committed(vec![3]));
        assert_eq!(outcomes[2], Outcome::Failed { compare: 0, found: 1 });
        assert_eq!(outcomes[3], Outcome::Failed { compare: 0, found: 0 });
        assert_eq!(outcomes[4], Outcome::Committed(vec![4]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_ends_one_group_and_none_after_it() {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let together = Arc::new(Together::default());
        let txn = |op| Txn { ops: vec![op], ..Txn::default() };
        // Its revision stands outside of it: whoever looks for it panics.
        let body = Body { json: "{}".into(), at: Some(99) };
        for _ in 0..UNDER_WAY {
            let odd = Op::Put { key: key("odd"), meta: Arc::default(), body: body.clone() };
            assert!(together.propose(&store, txn(odd)).await.is_err());
        }
        let written = tokio::time::timeout(Duration::from_secs(1), together.propose(&store, put("a", vec![]))).await;
        assert!(matches!(written, Ok(Ok(Outcome::Committed(_)))));
    }

    #[tokio::test]
    async fn many_at_once_are_all_answered() {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let together = Arc::new(Together::default());
        let all = (0..1000).map(|n| {
            let (store, together) = (store.clone(), together.clone());
            async move { together.propose(&store, put(&n.to_string(), vec![])).await.unwrap() }
        });
        let revisions = futures::future::join_all(all).await.into_iter().map(|outcome| match outcome {
            Outcome::Committed(revisions) => revisions[0],
            _ => 0,
        });
        assert_eq!(revisions.collect::<HashSet<u64>>(), (1..=1000).collect());
    }
}
