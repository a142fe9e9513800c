use super::export::NetworkExportController;
use super::import::{NETWORKS, NetworkImportController};
use super::report::MAX_NODES;
use super::{crds, validate, validate_keys};
use crate::membership::{LocalCluster, Member, membership_key, report_key};
use crate::model::{NAMESPACE, NETWORK_REPORT, SHARED_NAMESPACE};
use raftsman_api::backend::{BACKEND, PublicKey, SETTINGS_RESOURCE};
use raftsman_reconciler::testing::Cluster;
use raftsman_reconciler::{Action, Controller};
use raftsman_state::{Body, Change, Key, Op, Resource, Txn};
use serde_json::{Value, json};
use std::sync::Arc;

fn key(number: u8) -> String {
    PublicKey([number; 32]).to_string()
}

fn tunnel_node(number: u8) -> Value {
    json!({
        "name": format!("n{number}"),
        "address": format!("192.0.2.{number}"),
        "publicKey": key(number),
        "podCidrs": [format!("10.1.{number}.0/24")],
    })
}

fn network(nodes: &[u8]) -> Value {
    let nodes: Vec<Value> = nodes.iter().copied().map(tunnel_node).collect();

    json!({ "podCidrs": ["10.1.0.0/16"], "nodes": nodes, "overlayPorts": [8472] })
}

fn member() -> Member {
    Member { name: "east".to_owned(), pod_cidrs: vec!["10.1.0.0/16".parse().unwrap()], ..Member::default() }
}

fn joined(name: &str) -> Cluster {
    let local = LocalCluster { name: name.to_owned(), pod_cidrs: member().pod_cidrs, ..LocalCluster::default() };
    let mut cluster = Cluster::default();
    cluster.put(json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": { "namespace": NAMESPACE, "name": membership_key().name() },
        "data": { "cluster": json!(local).to_string() },
    }));
    cluster
}

fn node(number: u8, key: &str) -> Value {
    let annotations = json!({ "raftsman.io/network": format!("accepts=host-gw sends= key={key}") });
    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": { "name": format!("n{number}"), "annotations": annotations },
        "spec": { "podCIDR": format!("10.1.{number}.0/24") },
        "status": { "addresses": [{ "type": "InternalIP", "address": format!("192.0.2.{number}") }] },
    })
}

fn peer_report(cluster: &str, content: &Value, withdrawn: bool) -> Value {
    json!({
        "apiVersion": "federation.raftsman.io/v1alpha1",
        "kind": "PeerReport",
        "metadata": { "namespace": NAMESPACE, "name": format!("{cluster}.network") },
        "spec": { "cluster": cluster, "type": "Network", "withdrawn": withdrawn, "content": content },
    })
}

#[test]
fn crd_defines_the_resource_that_nodes_receive() {
    let spec = &crds()[0]["spec"];
    assert_eq!((&spec["group"], &spec["names"]["plural"]), (&json!(NETWORKS.group()), &json!(NETWORKS.plural())));
}

#[test]
fn member_can_claim_only_its_own_addresses() {
    validate(&member(), &network(&[1, 2])).unwrap();

    for (pointer, value, expected) in [
        ("/podCidrs/0", json!("10.0.0.0/8"), "10.0.0.0/8 was not registered"),
        ("/podCidrs", json!(["10.1.0.0/16", "10.1.0.0/16"]), "one per IP family"),
        ("/nodes/1/podCidrs/0", json!("10.2.2.0/24"), "10.2.2.0/24 is not a subnet"),
        ("/nodes/1/podCidrs/0", json!("10.1.2.1/24"), "10.1.2.1/24 is not a subnet"),
        ("/nodes/1/podCidrs/0", json!("10.1.1.128/25"), "overlaps"),
        ("/nodes/1/podCidrs/0", json!("10.1.0.0/20"), "overlaps"),
        ("/nodes/1/podCidrs", json!([]), "one per IP family"),
        ("/nodes/1/publicKey", json!(key(1)), "another node's key"),
        ("/nodes/1/publicKey", json!("short"), "malformed"),
        ("/nodes/1/name", json!("n2\u{1b}[2J"), "not a DNS subdomain"),
        ("/nodes/1/address", json!("127.0.0.1"), "routable"),
        ("/nodes/1/address", json!("::ffff:127.0.0.1"), "routable"),
        ("/nodes/1/address", json!("fe80::1"), "routable"),
        ("/nodes/1/address", json!("10.1.2.3"), "routable"),
        ("/nodes", json!(vec![0; MAX_NODES + 1]), "the limit is 2000"),
    ] {
        let mut content = network(&[1, 2]);
        *content.pointer_mut(pointer).unwrap() = value;
        let error = validate(&member(), &content).unwrap_err().to_string();
        assert!(error.contains(expected), "{pointer}: {error}");
    }
}

#[test]
fn member_cannot_claim_the_key_of_another_members_node() {
    let mut hub = Cluster::default();
    for (cluster, nodes) in [("east", [1]), ("west", [2])] {
        let mut published = peer_report(cluster, &network(&nodes), false);
        published["metadata"]["namespace"] = SHARED_NAMESPACE.into();
        hub.put(published);
    }
    validate_keys(&hub.view(), &member(), &network(&[1, 3])).unwrap();
    let error = validate_keys(&hub.view(), &member(), &network(&[1, 2])).unwrap_err().to_string();
    assert!(error.starts_with("node n2 has another node's key"), "{error}");
}

#[test]
fn report_omits_a_node_with_the_key_of_a_remote_one() {
    let mut cluster = joined("east");
    for object in [node(1, &key(1)), node(2, &key(2)), peer_report("west", &network(&[2]), false)] {
        cluster.put(object);
    }
    cluster.settle(&[&NetworkImportController]);
    cluster.step(&NetworkExportController, &report_key(NETWORK_REPORT));
    assert_eq!(cluster.json(&report_key(NETWORK_REPORT))["spec"]["content"], network(&[1]));
}

#[test]
fn report_lists_valid_nodes_and_warns_about_the_others() {
    let mut cluster = joined("east");
    let report = report_key(NETWORK_REPORT);
    cluster.settle(&[&NetworkExportController]);
    assert_eq!(cluster.json(&report)["spec"]["content"], network(&[]), "peers need it before any key exists");
    for object in [node(1, &key(1)), node(2, ""), node(3, &key(1)), node(4, &key(4))] {
        cluster.put(object);
    }
    let plan = cluster.step(&NetworkExportController, &report);
    assert_eq!(cluster.json(&report)["spec"]["content"], network(&[1, 4]));
    let events = plan.actions().filter(|action| matches!(action, Action::Event(_)));
    assert_eq!(events.map(|action| action.key().name()).collect::<Vec<_>>(), ["n3"]);
}

#[test]
fn only_changes_of_a_nodes_tunnel_update_the_report() {
    let mut cluster = joined("east");
    let previous = cluster.put(node(1, &key(1)));
    for (key, expected) in [(key(1), 0), (key(2), 1)] {
        let object = cluster.put(node(1, &key));
        let change = Change { revision: object.revision, object, previous: Some(previous.clone()), deleted: false };
        assert_eq!(NetworkExportController.affected_keys(&change, &cluster.view()).len(), expected);
    }
}

#[test]
fn cluster_networks_follow_the_reports_of_other_members() {
    let mut cluster = joined("west");
    let east = Key::new(&NETWORKS, "", "east");
    cluster.put(peer_report("west", &network(&[9]), false));

    for nodes in [&[1, 2][..], &[2][..]] {
        cluster.put(peer_report("east", &network(nodes), false));
        cluster.settle(&[&NetworkImportController]);
        assert_eq!(cluster.names(&NETWORKS), ["east"]);
        assert_eq!(cluster.json(&east)["spec"], network(nodes));
    }

    cluster.put(peer_report("east", &network(&[2]), true));
    cluster.settle(&[&NetworkImportController]);
    assert!(cluster.names(&NETWORKS).is_empty());
}

#[test]
fn report_names_the_configured_overlay_ports() {
    let settings = json!({ "name": "wireguard", "overlay": { "vxlanPort": 4789, "wireguardPort": 5000 } });
    let put = Op::Put {
        key: Key::new(&Resource::from(SETTINGS_RESOURCE), "", BACKEND),
        meta: Arc::default(),
        body: Body::plain(serde_json::to_vec(&settings).unwrap()),
    };

    let mut cluster = joined("east");
    cluster.state.apply(1, &Txn { ops: vec![put], ..Txn::default() });
    cluster.step(&NetworkExportController, &report_key(NETWORK_REPORT));

    assert_eq!(cluster.json(&report_key(NETWORK_REPORT))["spec"]["content"]["overlayPorts"], json!([4789, 5000]));
}
