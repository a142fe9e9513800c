use super::projection::project;
use super::*;
use futures::FutureExt as _;
use raftsman_proto::batch::{BucketDigests, bucket_of, decode};
use raftsman_proto::v1::master_message::Message;
use raftsman_proto::v1::{Synced, Welcome};
use raftsman_state::memory::MemoryStore;
use raftsman_state::{Body, Key, Meta, Op, State, Txn};
use raftsman_util::splitmix::SplitMix64;
use serde_json::{Value, json};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

type Objects = BTreeMap<String, Vec<u8>>;

fn service_txn(name: &str, json: Option<Value>) -> Txn {
    let key = Key::new(&SERVICES, "x", name);
    let op = match json {
        Some(json) => Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain(json.to_string()) },
        None => Op::Delete { key },
    };
    Txn { ops: vec![op], ..Txn::default() }
}

fn put(state: &mut State, name: &str, spec: impl Into<Value>) {
    let spec: Value = spec.into();
    state.apply(1, &service_txn(name, Some(json!({ "spec": spec }))));
}

fn names(messages: &[MasterMessage]) -> Vec<String> {
    let batches = messages.iter().filter_map(|message| match &message.message {
        Some(Message::Batch(batch)) => Some(decode(batch).unwrap()),
        _ => None,
    });
    batches.flat_map(|content| content.puts).map(|put| put.name).collect()
}

/// A node that follows the Services of namespace `x`.
#[derive(Default)]
struct Node {
    objects: Objects,
    digests: BucketDigests,
    /// During a first sync: the objects that it has not confirmed yet.
    unconfirmed: Vec<String>,
}

impl Node {
    fn receive(&mut self, message: Message) {
        self.digests.observe(&message);

        match message {
            Message::Welcome(_) => self.unconfirmed = self.objects.keys().cloned().collect(),
            Message::UnchangedBuckets(unchanged) => {
                self.unconfirmed.retain(|name| !unchanged.buckets.contains(&bucket_of("services", "x", name)));
            }
            Message::Batch(batch) => {
                let content = decode(&batch).unwrap();
                for put in content.puts {
                    self.unconfirmed.retain(|name| *name != put.name);
                    self.objects.insert(put.name, put.json.to_vec());
                }
                self.objects.retain(|name, _| content.deletes.iter().all(|delete| delete.name != *name));
            }
            _ => {
                let absent = std::mem::take(&mut self.unconfirmed);
                self.objects.retain(|name, _| !absent.contains(name));
            }
        }
    }

    fn receive_all(&mut self, messages: Vec<MasterMessage>) {
        messages.into_iter().for_each(|message| self.receive(message.message.unwrap()));
    }

    /// Receives a first sync, without its `Synced`. Returns the names of the objects sent.
    fn connect(&mut self, subscription: &mut Subscription<'_>, view: &View, max_messages: usize) -> Vec<String> {
        let mut messages = subscription.snapshot(view, &self.digests.offer());
        messages.truncate(max_messages);
        let sent = names(&messages);
        self.receive(Message::Welcome(Welcome::default()));
        self.receive_all(messages);
        sent
    }

    fn finish_sync(&mut self) {
        self.receive(Message::Synced(Synced::default()));
    }
}

fn expected(view: &View) -> Objects {
    let all = view.list(&SERVICES, None);
    all.map(|object| (object.key.name().to_owned(), project("services", &object.json()).to_vec())).collect()
}

/// The masters have unrelated histories with the same revisions, as after a rollback.
#[test]
fn node_matches_its_master_after_any_changes_and_interruptions() {
    // Names that share a few buckets, with values large enough to split a bucket over several batches.
    let candidates = (0..).map(|number| format!("s{number}"));
    let pool: Vec<String> = candidates.filter(|name| bucket_of("services", "x", name) < 3).take(12).collect();
    let values = [String::new(), "a".to_owned(), "b".repeat(40_000)];

    for seed in 0..8 {
        let mut rng = SplitMix64::new(seed);
        let mut below = |end: usize| rng.below(end as u64) as usize;

        let mut masters: [(State, SharedObjects); 2] = Default::default();
        let mut node = Node::default();
        for _ in 0..25 {
            let (state, shared) = &mut masters[below(2)];
            let mut subscription = shared.subscribe();
            if below(4) == 0 {
                node.connect(&mut subscription, &state.view(), below(4));
                continue;
            }

            node.connect(&mut subscription, &state.view(), usize::MAX);
            node.finish_sync();
            assert!(node.objects == expected(&state.view()), "after a first sync");

            for _ in 0..below(3) {
                for _ in 0..below(6) {
                    let json = values.get(below(4)).map(|value| json!({ "spec": value }));
                    state.apply(1, &service_txn(&pool[below(pool.len())], json));
                }
                if below(4) == 0 {
                    let compact = Op::Compact { resource: SERVICES.clone(), floor: state.revision() };
                    state.apply(1, &Txn { ops: vec![compact], ..Txn::default() });
                }

                shared.advance(&state.view());
                let mut messages = subscription.read().unwrap();
                if below(4) == 0 {
                    messages.pop();
                    node.receive_all(messages);
                    break;
                }
                node.receive_all(messages);
                assert!(node.objects == expected(&state.view()), "after changes");
            }
        }
    }
}

#[test]
fn reconnecting_node_receives_only_the_buckets_that_differ() {
    let mut state = State::default();
    let mut node = Node::default();
    (0..300).for_each(|number| put(&mut state, &format!("s{number}"), 1));
    let [first, second]: [SharedObjects; 2] = Default::default();
    assert_eq!(node.connect(&mut first.subscribe(), &state.view(), usize::MAX).len(), 300);
    node.finish_sync();
    put(&mut state, "s7", 2);
    let sent = node.connect(&mut second.subscribe(), &state.view(), usize::MAX);
    node.finish_sync();
    assert!(sent.iter().all(|name| bucket_of("services", "x", name) == bucket_of("services", "x", "s7")), "{sent:?}");
    assert_eq!(node.objects, expected(&state.view()));
}

#[test]
fn changes_are_coalesced_filtered_and_encoded_once() {
    let mut state = State::default();
    let shared = SharedObjects::default();
    let mut subscriptions = [shared.subscribe(), shared.subscribe()];
    for subscription in &mut subscriptions {
        assert!(subscription.snapshot(&state.view(), &[]).is_empty());
    }

    (0..10).for_each(|spec| put(&mut state, "s", spec));
    shared.advance(&state.view());
    let sent = subscriptions.each_mut().map(|subscription| subscription.read().unwrap());
    assert_eq!(names(&sent[0]), ["s"]);

    let [first, second] = sent.each_ref().map(|messages| match &messages[0].message {
        Some(Message::Batch(batch)) => batch.lz4.as_ptr(),
        other => panic!("{other:?}"),
    });
    assert_eq!(first, second);

    state.apply(1, &service_txn("s", Some(json!({ "spec": 9, "unread": true }))));
    shared.advance(&state.view());
    assert!(subscriptions[0].read().unwrap().is_empty());
}

#[test]
fn batch_is_kept_until_every_stream_has_read_it_or_closed() {
    let mut state = State::default();
    let shared = SharedObjects::default();
    let [mut fast, mut slow, mut closing] = [(); 3].map(|()| shared.subscribe());
    for subscription in [&mut fast, &mut slow, &mut closing] {
        subscription.snapshot(&state.view(), &[]);
    }

    let is_kept = |position: u64| shared.catalog.lock().read(position).is_ok();
    put(&mut state, "a", 1);
    shared.advance(&state.view());
    assert_eq!(names(&fast.read().unwrap()), ["a"]);
    assert_eq!(names(&closing.read().unwrap()), ["a"]);

    put(&mut state, "b", 1);
    shared.advance(&state.view());
    assert_eq!(names(&fast.read().unwrap()), ["b"]);
    assert_eq!(names(&slow.read().unwrap()), ["a", "b"]);
    assert_eq!([is_kept(0), is_kept(1)], [false, true]);

    drop(closing);
    assert!(!is_kept(1));
}

#[test]
fn stalled_stream_does_not_keep_the_log_above_its_limit() {
    let mut state = State::default();
    let shared = SharedObjects::default();
    let [mut following, mut stalled] = [(); 2].map(|()| shared.subscribe());
    following.snapshot(&state.view(), &[]);
    stalled.snapshot(&state.view(), &[]);

    // Each round writes 2 MiB that LZ4 hardly compresses.
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    for round in 0..4_u64 {
        let words = (0..1_u64 << 17).map(|word| format!("{:016x}", hasher.hash_one((round, word))));
        put(&mut state, "s", words.collect::<String>());
        shared.advance(&state.view());
        assert_eq!(names(&following.read().unwrap()), ["s"]);
    }
    assert_eq!(stalled.read(), Err(Lagged));

    drop(stalled);
    put(&mut state, "s", 1);
    shared.advance(&state.view());
    assert_eq!(names(&following.read().unwrap()), ["s"]);
    let catalog = shared.catalog.lock();
    assert_eq!(catalog.read(catalog.log_end() - 1), Err(Lagged), "the closed stream still holds the log");
}

#[test]
fn services_are_sent_before_a_pod_without_waiting_for_the_publisher() {
    let mut state = State::default();
    let shared = SharedObjects::default();
    let mut subscription = shared.subscribe();
    subscription.snapshot(&state.view(), &[]);
    put(&mut state, "s", 1);
    assert!(subscription.read().unwrap().is_empty());
    assert_eq!(names(&subscription.read_with_services(&state.view()).unwrap()), ["s"]);
}

#[tokio::test(start_paused = true)]
async fn streams_are_woken_in_groups() {
    let store = MemoryStore::default();
    let shared = SharedObjects::default();
    let mut subscriptions: Vec<_> = (0..=WAKE_GROUP_SIZE).map(|_| shared.subscribe()).collect();
    subscriptions[0].snapshot(&store.view(), &[]);
    store.propose(service_txn("s", Some(json!({})))).await.unwrap();

    let count_woken = || subscriptions.iter().filter_map(|subscription| subscription.changed().now_or_never()).count();
    let mut publish = std::pin::pin!(shared.publish(&store));
    assert!(futures::poll!(&mut publish).is_pending());
    assert_eq!(count_woken(), WAKE_GROUP_SIZE);

    tokio::time::sleep(WAKE_GROUP_INTERVAL * 2).await;
    assert!(futures::poll!(&mut publish).is_pending());
    assert_eq!(count_woken(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_a_pass_of_several_groups_is_followed_by_a_pause() {
    // One step for each group, and as many for the pause.
    for (streams, expected) in [(WAKE_GROUP_SIZE, 0), (3 * WAKE_GROUP_SIZE, 6)] {
        let wakeups: Vec<Arc<Notify>> = (0..streams).map(|_| Arc::default()).collect();

        let mut pass = Box::pin(wake(&wakeups));
        let mut steps = 0;
        while futures::poll!(&mut pass).is_pending() {
            tokio::time::sleep(WAKE_GROUP_INTERVAL + Duration::from_millis(2)).await;
            steps += 1;
        }

        assert_eq!(steps, expected);
        assert!(wakeups.iter().all(|wakeup| wakeup.notified().now_or_never().is_some()));
    }
}

#[test]
fn projection_keeps_only_what_agents_read() {
    let projected = |resource: &str, object: &Value| {
        serde_json::from_slice::<Value>(&project(resource, object.to_string().as_bytes())).unwrap()
    };

    let out_of_service = json!({ "key": "node.kubernetes.io/out-of-service", "effect": "NoExecute" });
    let kept = json!({
        "metadata": {
            "name": "n1",
            "labels": { "topology.kubernetes.io/zone": "a", "raftsman.io/private-network": "office" },
            "annotations": { "raftsman.io/network": "x", "raftsman.io/behind-nat": "203.0.113.1" },
        },
        "spec": { "podCIDR": "10.244.1.0/24", "podCIDRs": null, "taints": [out_of_service] },
        "status": {
            "addresses": [{ "type": "InternalIP", "address": "10.0.0.1" }],
            "conditions": [{ "type": "Ready", "status": "True" }],
            "daemonEndpoints": { "kubeletEndpoint": { "Port": 10250 } },
            "images": [{ "names": ["web:1"] }],
        },
    });
    let mut node = kept.clone();
    node["metadata"]["resourceVersion"] = json!("7");
    node["metadata"]["labels"]["team"] = json!("a");
    node["spec"]["taints"] = json!([{ "key": "gpu", "effect": "NoSchedule" }, out_of_service]);
    node["status"]["conditions"] = json!([
        { "type": "DiskPressure", "status": "False" },
        { "type": "Ready", "status": "True", "lastHeartbeatTime": "2026-01-01T00:00:00Z" },
    ]);

    assert_eq!(projected("nodes", &node), kept);
    let cordoned = json!({ "spec": { "taints": [{ "key": "node.kubernetes.io/unschedulable" }] } });
    assert_eq!(projected("nodes", &cordoned), json!({ "spec": {} }));
    assert!(serde_json::from_value::<k8s_openapi::api::core::v1::Node>(kept).is_ok());

    let endpoint = json!({ "addresses": ["10.244.1.2"], "conditions": { "ready": true }, "nodeName": "n1" });
    let kept = json!({ "addressType": "IPv4", "ports": [{ "port": 80 }], "endpoints": [endpoint, endpoint] });
    let mut slice = kept.clone();
    slice["endpoints"][1]["targetRef"] = json!({ "name": "p" });
    assert_eq!(projected("discovery.k8s.io/endpointslices", &slice), kept);
    let timed = json!({ "metadata": { "annotations": { "endpoints.kubernetes.io/last-change-trigger-time": "t" } } });
    assert_eq!(projected("discovery.k8s.io/endpointslices", &timed), timed);

    let ranges = json!({ "service.beta.kubernetes.io/load-balancer-source-ranges": "192.0.2.0/24" });
    let service = json!({ "metadata": { "annotations": ranges }, "spec": { "clusterIP": "None" } });
    assert_eq!(projected("services", &service), service);

    let unexpected = json!({ "status": 1, "other": 2 });
    assert_eq!(projected("nodes", &unexpected), unexpected);
}
