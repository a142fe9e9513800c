use super::*;
use raftsman_controllers::Heartbeats;
use raftsman_state::memory::MemoryStore;
use raftsman_state::{Body, Key, Op, Txn};
use tokio::sync::Notify;

const TEST_TIMEOUT: Duration = Duration::from_secs(5);
const DEADLINE: Duration = Duration::from_secs(30);

fn ack(term: u64) -> Ack {
    Ack { term, valid_for: DEADLINE, interval: heartbeat::MIN_INTERVAL }
}

fn follows(leader: u64) -> Leadership {
    Leadership { term: leader, leader: Some(leader), leading: None }
}

fn leads(term: u64) -> Leadership {
    Leadership { term, leader: Some(1), leading: Some(term) }
}

/// A leader that holds the first request until `resume` is notified.
#[derive(Default)]
struct SlowLeader {
    calls: std::sync::atomic::AtomicUsize,
    first_call: Notify,
    resume: Notify,
}

#[async_trait::async_trait]
impl HeartbeatSender for SlowLeader {
    async fn send(&self, leader: u64, _: Vec<String>) -> Option<Ack> {
        if self.calls.fetch_add(1, std::sync::atomic::Ordering::SeqCst) == 0 {
            self.first_call.notify_one();
            self.resume.notified().await;
        }
        Some(ack(leader))
    }
}

#[tokio::test]
async fn slow_request_blocks_no_other_heartbeat_and_ends_on_leader_change() {
    let slow = Arc::new(SlowLeader::default());
    let store = Arc::new(MemoryStore::default());
    store.set_leadership(follows(2));
    let relay = Relay::start(Arc::new(LeaderMemory::new(DEADLINE, None)), slow.clone(), store.clone());

    let first = tokio::spawn({
        let relay = relay.clone();
        async move { relay.heartbeat("n1").await }
    });
    slow.first_call.notified().await;

    let second = tokio::time::timeout(TEST_TIMEOUT, relay.heartbeat("n2")).await;
    assert_eq!(second.unwrap(), Some(ack(2)));

    store.set_leadership(follows(3));
    let first = tokio::time::timeout(TEST_TIMEOUT, first).await;
    assert_eq!(first.unwrap().unwrap(), None);
}

#[tokio::test]
async fn only_a_confirmed_leader_acknowledges() {
    let store = MemoryStore::default();
    let memory = LeaderMemory::new(DEADLINE, None);
    let nodes = ["n1".to_owned()];

    store.set_leadership(leads(7));
    assert_eq!(memory.acknowledge(&nodes, &store).await, None, "the leader tasks have not started");

    let (table, _) = memory.begin(7, &store.view());
    assert_eq!(memory.acknowledge(&nodes, &store).await, Some(ack(7)));
    assert!(table.last_seen("n1").is_some());

    // Deposed without knowing it yet; the quorum check fails.
    store.set_leadership(follows(8));
    assert_eq!(memory.acknowledge(&nodes, &store).await, None);

    // Re-elected, but the table still belongs to the earlier term.
    store.set_leadership(leads(9));
    assert_eq!(memory.acknowledge(&nodes, &store).await, None);

    memory.begin(9, &store.view());
    assert_eq!(memory.acknowledge(&nodes, &store).await, Some(ack(9)));
    assert_eq!(table.last_seen("n2"), None);
}

#[tokio::test(start_paused = true)]
async fn stream_gets_only_timely_acknowledgements_even_if_it_is_full() {
    let slow = Arc::new(SlowLeader::default());
    let store = Arc::new(MemoryStore::default());
    store.set_leadership(follows(2));
    let relay = Relay::start(Arc::new(LeaderMemory::new(DEADLINE, None)), slow.clone(), store.clone());
    let (out, mut sent) = mpsc::channel(1);

    relay.stream_heartbeat("n1".into(), 1, &out);
    slow.first_call.notified().await;
    tokio::time::sleep(ACK_TIMEOUT * 2).await;
    slow.resume.notify_one();

    relay.stream_heartbeat("n1".into(), 2, &out);
    relay.stream_heartbeat("n1".into(), 3, &out);
    for sequence in [2, 3] {
        let message = tokio::time::timeout(TEST_TIMEOUT, sent.recv()).await.unwrap().unwrap().unwrap();
        let expected = HeartbeatAck { sequence, term: 2, valid_ms: 30_000, interval_ms: 1000 };
        assert_eq!(message.message, Some(Message::HeartbeatAck(expected)));
    }

    relay.stream_heartbeat("n1".into(), 4, &out);
    drop(out);
    assert!(sent.recv().await.is_none(), "a heartbeat in flight must not keep the stream open");
}

#[tokio::test(start_paused = true)]
async fn heartbeats_that_are_sent_together_share_one_request() {
    let leader = Arc::new(SlowLeader::default());
    leader.resume.notify_one();

    let store = Arc::new(MemoryStore::default());
    store.set_leadership(follows(2));

    let relay = Relay::start(Arc::new(LeaderMemory::new(DEADLINE, None)), leader.clone(), store);
    let (out, mut sent) = mpsc::channel(4);

    for node in ["n1", "n2", "n3", "n4"] {
        relay.stream_heartbeat(node.into(), 1, &out);
        tokio::time::sleep(MIN_REQUEST_INTERVAL / 4).await;
    }

    for _ in 0..4 {
        sent.recv().await.unwrap().unwrap();
    }
    assert_eq!(leader.calls.load(std::sync::atomic::Ordering::SeqCst), 1);
}

/// A leading store with enough nodes for an interval of three seconds.
async fn large_cluster() -> MemoryStore {
    let store = MemoryStore::default();
    store.set_leadership(leads(1));
    let put = |key: Key, json: String| Op::Put { key, meta: Arc::default(), body: Body::plain(json) };
    let node = |number: u32| put(Key::new(&NODES, "", &format!("n{number}")), "{}".to_owned());
    let ops: Vec<Op> = (0..601).map(node).collect();
    store.propose(Txn { ops, ..Txn::default() }).await.unwrap();
    store
}

#[tokio::test]
async fn interval_follows_size_and_configuration() {
    for (grace, expected) in [(None, 3), (Some(10), 2), (Some(5), 1)] {
        let store = large_cluster().await;
        let memory = LeaderMemory::new(DEADLINE, grace.map(Duration::from_secs));
        memory.begin(1, &store.view());
        let interval = memory.acknowledge(&["n1".to_owned()], &store).await.unwrap().interval;
        assert_eq!(interval, Duration::from_secs(expected), "grace period {grace:?}");
    }
}

#[tokio::test]
async fn interval_grows_while_many_nodes_wait_to_register() {
    let store = large_cluster().await;
    let memory = LeaderMemory::new(DEADLINE, None);
    memory.begin(1, &store.view());
    let names = |numbers: std::ops::Range<u32>| numbers.map(|number| format!("n{number}")).collect::<Vec<_>>();
    for (numbers, expected) in [(0..1000, 3), (1000..2101, 5), (0..2101, 5)] {
        let interval = memory.acknowledge(&names(numbers), &store).await.unwrap().interval;
        assert_eq!(interval, Duration::from_secs(expected));
    }
    assert!(memory.is_scaled(&View::default()));
}

#[tokio::test]
async fn new_leader_allows_for_the_interval_of_its_predecessor() {
    let view = large_cluster().await.view();
    for (relayed, expected) in [(None, 3), (Some(1), 1), (Some(10), 10)] {
        let memory = LeaderMemory::new(DEADLINE, Some(Duration::from_secs(5)));
        if let Some(seconds) = relayed {
            memory.note_interval(Ack { interval: Duration::from_secs(seconds), ..ack(1) });
            // Most nodes have not learned this one yet.
            memory.note_interval(ack(1));
        }
        assert_eq!(memory.begin(2, &view).0.interval(), Duration::from_secs(expected), "relayed {relayed:?}");
    }
}

#[tokio::test]
async fn stream_is_abandoned_after_the_idle_timeout_of_a_long_interval() {
    let memory = Arc::new(LeaderMemory::new(DEADLINE, None));
    let relay = Relay::start(memory.clone(), Arc::new(SlowLeader::default()), Arc::new(MemoryStore::default()));
    let abandoned = || [16, 17].map(|seconds| relay.is_stream_abandoned(Duration::from_secs(seconds)));
    memory.note_interval(ack(1));
    assert_eq!(abandoned(), [false, false]);
    memory.note_interval(Ack { interval: heartbeat::MAX_INTERVAL, ..ack(1) });
    assert_eq!(abandoned(), [false, true]);
}

#[tokio::test]
async fn a_ready_node_is_unconfirmed_until_this_leader_hears_it() {
    let store = MemoryStore::default();
    for (name, ready) in [("n1", "True"), ("n2", "True"), ("lost", "Unknown")] {
        let node = serde_json::json!({ "status": { "conditions": [{ "type": "Ready", "status": ready }] } });
        let put =
            Op::Put { key: Key::new(&NODES, "", name), meta: Arc::default(), body: Body::plain(node.to_string()) };
        store.propose(Txn { ops: vec![put], ..Txn::default() }).await.unwrap();
    }
    let view = store.view();
    let memory = LeaderMemory::new(DEADLINE, None);
    assert_eq!(memory.unconfirmed_nodes(1, &view), ["n1", "n2"]);

    let (table, _) = memory.begin(1, &view);
    table.record("n1", Duration::ZERO);
    assert_eq!(memory.unconfirmed_nodes(1, &view), ["n2"]);

    table.record("n2", Duration::ZERO);
    assert!(memory.unconfirmed_nodes(1, &view).is_empty());
    assert_eq!(memory.unconfirmed_nodes(2, &view), ["n1", "n2"], "heartbeats of an earlier term say nothing");

    // The quorum returns within the same term, and only n1 with it.
    let returned = Duration::from_secs(3600);
    table.record_quorum(Duration::ZERO);
    table.record_quorum(returned);
    table.record("n1", returned);
    assert_eq!(memory.unconfirmed_nodes(1, &view), ["n2"]);
}
