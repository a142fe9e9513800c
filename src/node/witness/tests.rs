//! Who is a witness, and who is tickled when.
#![allow(clippy::unwrap_used)]

use super::teller::{messages, witness};
use super::{Teller, WitnessService};
use crate::stream::Identity;
use crate::testing::{FakeNetwork, TestPki};
use crate::world::{Silent, World};
use futures::{StreamExt as _, stream};
use parking_lot::RwLock;
use raftsman_api::load_balancer::{CARRIES_ANNOTATION, SILENT};
use raftsman_network::border::{TcpConnection, Tracked};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

fn client(port: u16) -> TcpConnection {
    TcpConnection { client: ([198, 51, 100, 7], port).into(), server: "192.0.2.200:80".parse().unwrap() }
}

/// Nodes n1, n2 and so on, each ready or not.
fn world(ready: &[&str]) -> World {
    let mut world = World::default();
    for (number, ready) in (1..).zip(ready) {
        let node = json!({
            "metadata": {"annotations": {CARRIES_ANNOTATION: "true"}},
            "spec": {"podCIDR": format!("10.244.{number}.0/24"), "podCIDRs": [format!("10.244.{number}.0/24")]},
            "status": {
                "addresses": [{"type": "InternalIP", "address": format!("192.0.2.{number}")}],
                "conditions": [{"type": "Ready", "status": ready}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": 6445}},
            },
        });
        world.put("nodes", &(String::new(), format!("n{number}")), node.to_string().as_bytes()).unwrap();
    }
    world
}

fn names(nodes: &[&str]) -> Silent {
    nodes.iter().map(|name| (*name).to_owned()).collect()
}

#[test]
fn the_witness_is_the_next_node_that_is_well() {
    let mut world = world(&["True", "True", "False", "True"]);
    let of = |world: &World, node| witness(world, node).map(|(name, _)| name);
    assert_eq!(witness(&world, "n1"), Some(("n2".to_owned(), "192.0.2.2:6445".parse().unwrap())));
    assert_eq!([of(&world, "n2"), of(&world, "n4")], ["n4", "n1"].map(|name| Some(name.to_owned())));
    for silent in ["n2", "n4"] {
        world.put(SILENT, &(String::new(), silent.to_owned()), b"{}").unwrap();
    }
    assert_eq!(of(&world, "n1"), None);
}

#[tokio::test(start_paused = true)]
async fn what_was_open_is_tickled_when_its_carrier_falls_silent() {
    // Its stream stays open or ends; it is found silent after so many seconds.
    for (ends, after, tickled) in [(false, 3600, true), (true, 5, true), (true, 60, false)] {
        let (network, silent) = (Arc::new(FakeNetwork::default()), watch::Sender::new(Silent::new()));
        let service = WitnessService { addresses: network.clone(), silent: silent.subscribe() };
        let first = messages("n1", &[Tracked::Established(client(1)), Tracked::Established(client(2))]);
        let told = stream::iter([first, messages("n1", &[Tracked::Ended(client(1))])].concat()).map(Ok);
        let told = if ends { told.boxed() } else { told.chain(stream::pending()).boxed() };
        let witnessing = tokio::spawn(service.witness(told));
        silent.send_replace(names(&["n3"]));
        sleep(Duration::from_secs(after)).await;
        assert_eq!(*network.tickled.lock(), [], "another one is silent");
        silent.send_replace(names(&["n1", "n3"]));
        witnessing.await.unwrap();
        assert_eq!(*network.tickled.lock(), Vec::from_iter(tickled.then(|| client(2))), "{ends} {after}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_carrier_ends_what_leads_to_a_machine_that_falls_silent() {
    let (network, silent) = (Arc::new(FakeNetwork::default()), watch::Sender::new(Silent::new()));
    let led = [(1, "10.244.1.5"), (2, "10.244.2.5"), (3, "192.0.2.2"), (4, "10.244.3.5")];
    *network.led.lock() = led.map(|(port, to)| (client(port), to.parse().unwrap())).into();
    let carriers = watch::Sender::new([(client(1).server.ip(), "n1".to_owned())].into());
    let (ca, certificate, key) = TestPki::new().host("system:nodes");
    let teller = Teller {
        node: "n1".to_owned(),
        identity: Identity { ca, certificate, key },
        world: Arc::new(RwLock::new(world(&["True"; 3]))),
        addresses: network.clone(),
        carriers: carriers.subscribe(),
        silent: silent.subscribe(),
    };
    tokio::spawn(async move { teller.forget_the_silent().await });
    sleep(Duration::from_secs(1)).await;
    silent.send_replace(names(&["n1", "n2"]));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(*network.tickled.lock(), [client(2), client(3)]);
}
