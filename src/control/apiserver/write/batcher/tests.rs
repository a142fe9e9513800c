use super::*;
use futures::FutureExt as _;
use raftsman_state::Body;
use raftsman_state::memory::MemoryStore;
use raftsman_state::store::{Health, Leadership, StoreStatus};
use tokio::sync::watch;

fn key(name: &str) -> Key {
    Key::new(&"configmaps".into(), "d", name)
}

fn put(name: &str, compares: Vec<Compare>) -> Txn {
    let put = Op::Put { key: key(name), meta: Arc::default(), body: Body::plain("{}") };
    Txn { compares, ops: vec![put], origin: None }
}

fn pending_queue(txns: Vec<Txn>) -> (FairQueue<PendingWrite>, Vec<oneshot::Receiver<ProposeResult>>) {
    let mut queue = FairQueue::default();
    let mut receivers = Vec::new();
    for txn in txns {
        let (reply, receiver) = oneshot::channel();
        let key = written_key(&txn.ops[0]).unwrap().clone();
        queue.push(key.namespace(), PendingWrite { txn, reply });
        receivers.push(receiver);
    }
    (queue, receivers)
}

/// The next batch on an empty store.
fn take_batch(queue: &mut FairQueue<PendingWrite>) -> Vec<PendingWrite> {
    next_batch(queue, &MemoryStore::default().view())
}

fn names(batch: Vec<PendingWrite>) -> Vec<String> {
    batch.iter().map(|pending_write| written_key(&pending_write.txn.ops[0]).unwrap().name().to_owned()).collect()
}

fn put_in(namespace: &str, name: &str, bytes: usize) -> Txn {
    let key = Key::new(&"configmaps".into(), namespace, name);
    Txn { ops: vec![Op::Put { key, meta: Arc::default(), body: Body::plain(" ".repeat(bytes)) }], ..Txn::default() }
}

#[test]
fn burst_in_one_namespace_does_not_delay_another() {
    // Independent writes, and writes of one key.
    for keys in [1000, 1] {
        let burst = (0..1000).map(|n| put_in("busy", &(n % keys).to_string(), 2));
        let (mut queue, _receivers) = pending_queue(burst.chain([put_in("calm", "small", 2)]).collect());
        assert_eq!(names(take_batch(&mut queue))[..2], ["0", "small"]);
    }
}

#[test]
fn large_write_is_not_starved_by_small_ones() {
    let small = (0..1000).map(|n| put_in("busy", &n.to_string(), 2));
    let (mut queue, _receivers) = pending_queue(small.chain([put_in("calm", "large", MAX_BATCH_BYTES)]).collect());
    assert_eq!(take_batch(&mut queue).len(), MAX_BATCH_WRITES);
    assert_eq!(names(take_batch(&mut queue)), ["large"]);
    assert_eq!(queue.len(), 1000 - MAX_BATCH_WRITES);
}

#[tokio::test]
async fn superseded_write_fails_as_in_the_store_without_being_proposed() {
    let store = MemoryStore::default();
    for _ in 0..2 {
        store.propose(put("a", vec![])).await.unwrap();
    }
    let at = |name: &str, revision| put(name, vec![Compare::Absent(key(name)), Compare::Revision(key("a"), revision)]);
    // The view may be older than the one on which a write was planned.
    let (mut queue, mut receivers) = pending_queue(vec![at("stale", 1), at("current", 2), at("newer", 3)]);
    assert_eq!(names(next_batch(&mut queue, &store.view())), ["current", "newer"]);
    assert_eq!(receivers.remove(0).await.unwrap().unwrap(), store.propose(at("stale", 1)).await.unwrap());
}

#[test]
fn dependent_writes_go_into_later_batches() {
    let (mut queue, _receivers) = pending_queue(vec![
        put("a", vec![]),
        put("a", vec![]),
        put("b", vec![Compare::Absent(key("a"))]),
        put("c", vec![Compare::Absent(key("b"))]),
    ]);
    assert_eq!(names(take_batch(&mut queue)), ["a", "c"]);
    assert_eq!(names(take_batch(&mut queue)), ["a"]);
    assert_eq!(names(take_batch(&mut queue)), ["b"]);
    assert!(take_batch(&mut queue).is_empty());
}

#[test]
fn cancelled_write_is_not_proposed() {
    let (mut queue, mut receivers) = pending_queue(vec![put("a", vec![]), put("b", vec![])]);
    drop(receivers.remove(0));
    let batch = take_batch(&mut queue);
    assert_eq!(
        batch.iter().filter_map(|pending_write| written_key(&pending_write.txn.ops[0])).collect::<Vec<_>>(),
        [&key("b")]
    );
}

#[tokio::test]
async fn pending_queue_is_bounded() {
    let (queue, receivers) =
        pending_queue((0..MAX_PENDING_PER_NAMESPACE).map(|n| put(&n.to_string(), vec![])).collect());
    let queue = Mutex::new(Queue { pending: queue, in_flight: MAX_IN_FLIGHT });
    let batcher = Arc::new(WriteBatcher { queue, slot_timeout: None });
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    let error = batcher.propose(&store, put("one", vec![])).await;
    assert!(matches!(error, Err(StoreError::Overloaded(_))));
    assert!(batcher.propose(&store, put_in("other", "one", 2)).now_or_never().is_none());
    drop(receivers);
    assert!(batcher.propose(&store, put("one", vec![])).now_or_never().is_none());
    assert_eq!(batcher.queue.lock().pending.len(), 1);
}

#[tokio::test]
async fn each_write_in_a_batch_has_its_own_outcome() {
    let store = MemoryStore::default();
    store.propose(put("there", vec![])).await.unwrap();
    let wrong_term = |name: &str| put(name, vec![Compare::Term(u64::MAX), Compare::Absent(key(name))]);
    let new = |name: &str| put(name, vec![Compare::Absent(key(name))]);
    let (mut queue, receivers) =
        pending_queue(vec![new("a"), put("x", vec![]), new("there"), wrong_term("b"), new("c")]);

    commit_batch(&store, take_batch(&mut queue)).await;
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
    let panicking: Arc<dyn Store> = Arc::new(LeaderlessStore { panics: true, ..LeaderlessStore::default() });
    let batcher = Arc::new(WriteBatcher::default());
    for _ in 0..MAX_IN_FLIGHT {
        assert!(batcher.propose(&panicking, put("odd", vec![])).await.is_err());
    }
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    let written = tokio::time::timeout(Duration::from_secs(1), batcher.propose(&store, put("a", vec![]))).await;
    assert!(matches!(written, Ok(Ok(Outcome::Committed(_)))));
}

#[tokio::test]
async fn concurrent_writes_all_commit() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    let batcher = Arc::new(WriteBatcher::default());
    let all = (0..1000).map(|n| {
        let store = store.clone();
        let batcher = batcher.clone();
        async move { batcher.propose(&store, put(&n.to_string(), vec![])).await.unwrap() }
    });

    let revisions = futures::future::join_all(all).await.into_iter().map(|outcome| match outcome {
        Outcome::Committed(revisions) => revisions[0],
        _ => 0,
    });
    assert_eq!(revisions.collect::<HashSet<u64>>(), (1..=1000).collect());
}

/// A store without a leader: it records the size of each proposal, and fails it after [`TIMEOUT`].
#[derive(Default)]
struct LeaderlessStore {
    inner: MemoryStore,
    proposed: Mutex<Vec<usize>>,
    /// Proposals panic instead.
    panics: bool,
}

const TIMEOUT: Duration = Duration::from_secs(10);

#[async_trait::async_trait]
impl Store for LeaderlessStore {
    fn view(&self) -> View {
        self.inner.view()
    }

    async fn recent(&self) -> Result<View, StoreError> {
        self.inner.recent().await
    }

    async fn read(&self) -> Result<View, StoreError> {
        self.inner.read().await
    }

    async fn confirm_leadership(&self) -> Result<u64, StoreError> {
        self.inner.confirm_leadership().await
    }

    async fn at_least(&self, revision: u64, wait: Duration) -> Result<View, StoreError> {
        self.inner.at_least(revision, wait).await
    }

    async fn propose(&self, txn: Txn) -> ProposeResult {
        assert!(!self.panics, "planted panic");
        self.proposed.lock().push(txn.ops.len());
        tokio::time::sleep(TIMEOUT).await;
        Err(StoreError::NoLeader("no quorum".into()))
    }

    fn revisions(&self) -> watch::Receiver<u64> {
        self.inner.revisions()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership()
    }

    fn health(&self) -> watch::Receiver<Health> {
        self.inner.health()
    }

    fn metrics(&self) -> String {
        self.inner.metrics()
    }

    fn status(&self) -> StoreStatus {
        self.inner.status()
    }
}

#[tokio::test(start_paused = true)]
async fn clients_share_entries_but_not_timeouts() {
    let leaderless = Arc::new(LeaderlessStore::default());
    let store: Arc<dyn Store> = leaderless.clone();
    let batcher = Arc::new(WriteBatcher::for_clients());
    let batches = 2 * MAX_IN_FLIGHT;
    let all = (0..batches * MAX_BATCH_WRITES).map(|n| batcher.propose(&store, put(&n.to_string(), vec![])));
    let results = tokio::time::timeout(TIMEOUT + Duration::from_secs(1), futures::future::join_all(all)).await.unwrap();
    assert!(results.iter().all(|result| matches!(result, Err(StoreError::NoLeader(_)))));
    let proposed = leaderless.proposed.lock();
    assert_eq!(proposed.iter().sum::<usize>(), batches * MAX_BATCH_WRITES);
    assert!(proposed.len() <= 2 * batches, "{proposed:?}");
}
