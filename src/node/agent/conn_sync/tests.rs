//! Tests for choosing the peer and for when connections are tickled.

use super::sender::{choose_peer, messages};
use super::{ConnSyncSender, ConnSyncService};
use crate::stream::Identity;
use crate::testing::{FakeNetwork, TestPki};
use futures::{StreamExt as _, stream};
use parking_lot::RwLock;
use raftsman_api::load_balancer::{ANNOUNCER_ANNOTATION, UNRESPONSIVE_NODES};
use raftsman_network::interface::{ConnectionEvent, TcpConnection};
use raftsman_node_objects::cache::{ObjectCache, UnresponsiveNodes};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

fn client(port: u16) -> TcpConnection {
    TcpConnection { client: ([198, 51, 100, 7], port).into(), server: "192.0.2.200:80".parse().unwrap() }
}

/// Nodes n1, n2 and so on, with these `Ready` statuses.
fn cache_with_nodes(ready: &[&str]) -> ObjectCache {
    let mut cache = ObjectCache::default();
    for (number, ready) in (1..).zip(ready) {
        let node = json!({
            "metadata": {"annotations": {ANNOUNCER_ANNOTATION: "true"}},
            "spec": {"podCIDR": format!("10.244.{number}.0/24"), "podCIDRs": [format!("10.244.{number}.0/24")]},
            "status": {
                "addresses": [{"type": "InternalIP", "address": format!("192.0.2.{number}")}],
                "conditions": [{"type": "Ready", "status": ready}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": 6445}},
            },
        });
        cache.put("nodes", &(String::new(), format!("n{number}")), node.to_string().as_bytes()).unwrap();
    }

    cache
}

fn names(nodes: &[&str]) -> UnresponsiveNodes {
    nodes.iter().map(|name| (*name).to_owned()).collect()
}

#[test]
fn peer_is_next_ready_and_responsive_node() {
    let mut cache = cache_with_nodes(&["True", "True", "False", "True"]);
    let peer_of = |cache: &ObjectCache, node| choose_peer(cache, node).map(|(name, _)| name);
    assert_eq!(choose_peer(&cache, "n1"), Some(("n2".to_owned(), "192.0.2.2:6445".parse().unwrap())));
    assert_eq!([peer_of(&cache, "n2"), peer_of(&cache, "n4")], ["n4", "n1"].map(|name| Some(name.to_owned())));
    for silent in ["n2", "n4"] {
        cache.put(UNRESPONSIVE_NODES, &(String::new(), silent.to_owned()), b"{}").unwrap();
    }
    assert_eq!(peer_of(&cache, "n1"), None);
}

#[tokio::test(start_paused = true)]
async fn open_connections_are_tickled_when_announcer_becomes_unresponsive() {
    // Whether the stream ends, and after how many seconds the node is marked unresponsive.
    for (ends, after, tickled) in [(false, 3600, true), (true, 5, true), (true, 60, false)] {
        let network = Arc::new(FakeNetwork::default());
        let silent = watch::Sender::new(UnresponsiveNodes::new());
        let service = ConnSyncService { addresses: network.clone(), unresponsive: silent.subscribe() };

        let first = messages("n1", &[ConnectionEvent::Established(client(1)), ConnectionEvent::Established(client(2))]);
        let updates = stream::iter([first, messages("n1", &[ConnectionEvent::Closed(client(1))])].concat()).map(Ok);
        let updates = if ends { updates.boxed() } else { updates.chain(stream::pending()).boxed() };
        let tracking = tokio::spawn(service.track(updates));

        silent.send_replace(names(&["n3"]));
        sleep(Duration::from_secs(after)).await;
        assert_eq!(*network.tickled.lock(), [], "only another node is unresponsive");

        silent.send_replace(names(&["n1", "n3"]));
        tracking.await.unwrap();
        assert_eq!(*network.tickled.lock(), Vec::from_iter(tickled.then(|| client(2))), "{ends} {after}");
    }
}

#[tokio::test(start_paused = true)]
async fn announcer_resets_connections_to_unresponsive_node() {
    let network = Arc::new(FakeNetwork::default());
    let silent = watch::Sender::new(UnresponsiveNodes::new());
    let connections = [(1, "10.244.1.5"), (2, "10.244.2.5"), (3, "192.0.2.2"), (4, "10.244.3.5")];
    *network.tracked_connections.lock() = connections.map(|(port, to)| (client(port), to.parse().unwrap())).into();
    let announced = watch::Sender::new([client(1).server.ip()].into());

    let dir = tempfile::tempdir().unwrap();
    TestPki::new().write(dir.path());
    let sender = ConnSyncSender {
        node: "n1".to_owned(),
        identity: Identity::load(dir.path()).unwrap(),
        cache: Arc::new(RwLock::new(cache_with_nodes(&["True"; 3]))),
        addresses: network.clone(),
        announced: announced.subscribe(),
        unresponsive: silent.subscribe(),
    };
    tokio::spawn(async move { sender.reset_unresponsive().await });
    sleep(Duration::from_secs(1)).await;

    silent.send_replace(names(&["n1", "n2"]));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(*network.tickled.lock(), [client(2), client(3)]);
}
