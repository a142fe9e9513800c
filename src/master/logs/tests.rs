use super::*;
use crate::events::EventCollector;
use crate::ingest::Sender;
use k8s_openapi::api::core::v1::Node;
use raftsman_logs::model::{Channel, ContainerSource, LogReader, Record, Source, StreamId, StreamInfo};
use raftsman_logs::store::{Limits, Store as LogStore};
use raftsman_pki::HostIdentity;
use raftsman_reconciler::objects::NODES;
use raftsman_reconciler::testing::was_decoded;
use raftsman_state::memory::MemoryStore;
use raftsman_state::{Body, Meta, Op, Txn};

async fn commit(store: &MemoryStore, op: Op) {
    store.propose(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
}

fn key(resource: &str, namespace: &str, name: &str) -> Key {
    Key::new(&Resource::from(resource), namespace, name)
}

fn put(key: Key, uid: &str, node: &str) -> Op {
    let meta = Meta { uid: uid.into(), fields: [("spec.nodeName", node)].into_iter().collect(), ..Meta::default() };
    Op::Put { key, meta: Arc::new(meta), body: Body::plain("{}") }
}

fn namespace(name: &str, uid: Option<&str>) -> NamespaceRef {
    NamespaceRef { name: name.to_owned(), uid: uid.map(str::to_owned) }
}

fn container(namespace: NamespaceRef, pod: &str, pod_uid: &str) -> Source {
    Source::Container(Box::new(ContainerSource {
        namespace,
        pod: pod.to_owned(),
        pod_uid: pod_uid.to_owned(),
        container: "app".to_owned(),
        is_default: true,
        restart_count: 0,
        image: String::new(),
        labels: Default::default(),
        workload: None,
    }))
}

fn node(name: &str) -> Identity {
    let certificate = HostIdentity::from_subject(&format!("system:node:{name}"), &["system:nodes"], 1).unwrap();
    Identity { certificate, ..Identity::default() }
}

#[tokio::test]
async fn a_node_can_attribute_lines_only_to_its_own_pods() {
    let store = MemoryStore::default();
    commit(&store, put(key("namespaces", "", "a"), "a-uid", "")).await;
    commit(&store, put(key("pods", "a", "web"), "web-uid", "n1")).await;
    let admit =
        |host: &str, source| Sender::authorize(&node(host), &store.view()).unwrap().admit(&store.view(), source);
    let web = |uid| container(namespace("a", uid), "web", "web-uid");
    assert_eq!(admit("n1", web(None)), Ok(web(Some("a-uid"))));
    assert!(admit("n2", web(Some("a-uid"))).is_err());
    assert!(admit("n1", container(namespace("b", Some("b-uid")), "web", "web-uid")).is_err());
    assert!(admit("n1", Source::Events(namespace("a", Some("a-uid")))).is_err());

    commit(&store, Op::Delete { key: key("pods", "a", "web") }).await;
    assert_eq!(admit("n1", web(Some("a-uid"))), Ok(web(Some("a-uid"))));
    assert_eq!(admit("n1", web(Some("b-uid"))), Ok(web(None)));
    assert_eq!(admit("n2", web(Some("a-uid"))), Ok(web(None)));
}

#[tokio::test]
async fn a_copy_gets_its_namespace_once_the_view_has_its_pod() {
    let directory = tempfile::tempdir().unwrap();
    let store = MemoryStore::default();
    let [origin, copies] =
        ["origin", "copies"].map(|name| LogStore::open(&directory.path().join(name), Limits::default()).unwrap());

    let web = |uid| container(namespace("a", uid), "web", "web-uid");
    let info = StreamInfo { id: StreamId { host: "n1".into(), key: "web".into() }, source: web(None) };
    origin
        .append(&info, [Record { offset: 0, time: 0, channel: Channel::Stdout, partial: false, text: b"one" }])
        .unwrap();
    copies.append_copy(&info, &origin.read_frames(&info.id, 0).unwrap().unwrap().0).unwrap();

    commit(&store, put(key("namespaces", "", "a"), "a-uid", "")).await;
    for (node_name, uid) in [("n2", None), ("n1", Some("a-uid"))] {
        commit(&store, put(key("pods", "a", "web"), "web-uid", node_name)).await;
        Sender::authorize(&node("n1"), &store.view()).unwrap().complete(&store.view(), &copies, "web");
        assert_eq!(copies.stream(&info.id).unwrap().info.source, web(uid));
    }
}

#[tokio::test]
async fn users_and_revoked_nodes_may_not_send_copies() {
    let store = MemoryStore::default();
    raftsman_master_base::revocations::revoke(&store, Role::Node, "n1", "").await.unwrap();
    assert!(Sender::authorize(&node("n1"), &store.view()).is_err());
    assert!(Sender::authorize(&Identity::default(), &store.view()).is_err());
    assert!(Sender::authorize(&node("n2"), &store.view()).is_ok());
}

#[tokio::test]
async fn events_are_collected_once_and_apart_from_an_earlier_namespace() {
    let directory = tempfile::tempdir().unwrap();
    let store = MemoryStore::default();
    let log_store = LogStore::open(directory.path(), Limits::default()).unwrap();
    let logs = HostLogs::new(log_store.clone(), "m1", "cluster", Default::default());
    let mut collector = EventCollector::new(logs, store.view().revision());

    for uid in ["first", "second"] {
        commit(&store, put(key("namespaces", "", "a"), uid, "")).await;
        commit(&store, put(key("events", "a", "started"), "event", "")).await;
        // The first Event is collected only after its namespace has been replaced.
        if uid == "second" {
            collector = collector.collect(&store.view());
        }
        commit(&store, Op::Delete { key: key("events", "a", "started") }).await;
        commit(&store, Op::Delete { key: key("namespaces", "", "a") }).await;
    }

    collector.collect(&store.view());
    let streams = log_store.streams();
    for uid in ["first", "second"] {
        let stream =
            streams.iter().find(|stream| stream.info.source == Source::Events(namespace("a", Some(uid)))).unwrap();
        assert_eq!((stream.extent.end_offset, stream.is_closed), (1, true));
    }
}

#[tokio::test]
async fn a_former_leader_closes_the_event_stream_of_a_deleted_namespace() {
    let directory = tempfile::tempdir().unwrap();
    let store = MemoryStore::default();
    let log_store = LogStore::open(directory.path(), Limits::default()).unwrap();
    let logs = HostLogs::new(log_store.clone(), "m1", "cluster", Default::default());
    let collector = EventCollector::new(logs, store.view().revision());

    for name in ["deleted", "kept"] {
        commit(&store, put(key("namespaces", "", name), name, "")).await;
        commit(&store, put(key("events", name, "started"), "event", "")).await;
    }
    let collector = collector.collect(&store.view());

    commit(&store, Op::Delete { key: key("namespaces", "", "deleted") }).await;
    collector.skip(&store.view());

    let streams = log_store.streams();
    let is_closed = ["deleted", "kept"].map(|name| {
        let source = Source::Events(namespace(name, Some(name)));
        streams.iter().find(|stream| stream.info.source == source).unwrap().is_closed
    });
    assert_eq!(is_closed, [true, false]);
}

#[tokio::test]
async fn silent_and_deleted_nodes_are_lost_and_no_node_is_decoded() {
    let store = MemoryStore::default();
    for status in ["True", "False", "Unknown"] {
        let conditions = serde_json::json!([{ "type": "Ready", "status": status }]);
        let node = serde_json::json!({ "apiVersion": "v1", "kind": "Node", "status": { "conditions": conditions } });
        commit(
            &store,
            Op::Put { key: key("nodes", "", status), meta: Arc::default(), body: Body::plain(node.to_string()) },
        )
        .await;
    }

    let lost =
        ["True", "False", "Unknown", "gone"].map(|host| lost_hosts::is_lost(&store.view(), &Default::default(), host));
    assert_eq!(lost, [false, false, true, true]);
    assert_eq!(store.view().list(&NODES, None).filter(|node| was_decoded::<Node>(node)).count(), 0);
}
