//! The agent's network loop.

use crate::agent::tests::pressure::condition;
use crate::agent::tests::{Fixture, TEST_TIMEOUT, pod, put_nodes};
use crate::testing::Received;
use serde_json::json;
use std::time::Duration;

async fn until(what: &str, condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, wait).await.expect(what);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_external_change_is_repaired_without_waiting_for_the_resync() {
    let fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);
    until("configured", || fixture.network.node.lock().is_some()).await;
    fixture.network.external_change.notify_one();
    until("repaired", || *fixture.network.verify_calls.lock() > 0).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_condition_follows_the_firewall_without_a_repair() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);

    for (blocked, expected) in [(Some("firewalld"), "True"), (None, "False")] {
        *fixture.network.blocked.lock() = blocked.map(str::to_owned);
        fixture.network.firewall_change.notify_one();
        let reported = fixture.wait_for(|received| match received {
            Received::Node(node) => condition(&node["status"], "NetworkUnavailable")
                .filter(|unavailable| unavailable["status"] == expected)
                .map(drop),
            _ => None,
        });
        reported.await;
    }

    assert_eq!(*fixture.network.verify_calls.lock(), 0);
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn service_cidrs_apply_until_they_overlap_addresses_in_use_or_are_deleted() {
    let resource = "networking.k8s.io/servicecidrs";
    let fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);

    for (name, cidr) in [
        ("kubernetes", "10.96.0.0/16"),
        ("extra", "10.97.0.0/16"),
        ("future-node", "10.98.0.0/16"),
        ("masters", "127.0.0.0/24"),
        ("nodes", "10.89.0.0/24"),
        ("pods", "10.244.9.0/24"),
    ] {
        master.put(resource, "", name, json!({"metadata": {"name": name}, "spec": {"cidrs": [cidr]}}));
    }

    let agent = fixture.start_agent(&[&master]);
    let applied = || format!("{:?}", *fixture.network.service_cidrs.lock());
    until("the unused ranges", || applied() == "[10.97.0.0/16, 10.98.0.0/16]").await;

    let status = json!({"addresses": [{"type": "InternalIP", "address": "10.98.0.3"}]});
    master.put("nodes", "", "n3", json!({"metadata": {"name": "n3"}, "status": status}));
    until("the range without a node", || applied() == "[10.97.0.0/16]").await;

    master.delete(resource, "", "extra", true);
    until("no range", || applied() == "[]").await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_external_ip_cannot_take_over_a_cluster_ip() {
    let fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let spec = json!({"clusterIP": "10.96.1.1", "externalIPs": ["10.96.0.1", "192.0.2.1"], "ports": [{"port": 443}]});
    master.put("services", "a", "a", json!({"metadata": {"name": "a", "namespace": "a"}, "spec": spec}));
    let agent = fixture.start_agent(&[&master]);
    until("the Service", || !fixture.network.services.lock().is_empty()).await;
    assert_eq!(format!("{:?}", fixture.network.services.lock()[0].external_ips), "[192.0.2.1]");
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_cannot_capture_or_reject_traffic_between_hosts() {
    for (is_reserved, expected) in [(true, "[192.0.2.1]"), (false, "[192.0.2.1, 10.89.0.12]")] {
        let fixture = Fixture::new();
        let master = fixture.start_master().await;
        put_nodes(&master);

        let port = if is_reserved { raftsman_config::Ports::default().api } else { 80 };
        let service = json!({
            "metadata": {"name": "a", "namespace": "a"},
            "spec": {"clusterIP": "10.96.1.1", "externalIPs": ["192.0.2.1"], "ports": [{"port": port}]},
            "status": {"loadBalancer": {"ingress": [{"ip": "10.89.0.12"}, {"ip": "10.96.0.1"}]}},
        });
        master.put("services", "a", "a", service);

        let agent = fixture.start_agent(&[&master]);
        until("the restricted Service", || {
            let services = fixture.network.services.lock();
            services
                .iter()
                .any(|entry| entry.balanced_ips.is_empty() && format!("{:?}", entry.external_ips) == expected)
        })
        .await;
        agent.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reserved_node_port_is_ignored_and_the_cluster_ip_is_served() {
    let fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);

    let spec = json!({"type": "NodePort", "clusterIP": "10.96.1.1", "ports": [{"port": 6443, "nodePort": agent.port}]});
    master.put("services", "a", "a", json!({"metadata": {"name": "a", "namespace": "a"}, "spec": spec}));
    until("the Service", || !fixture.network.services.lock().is_empty()).await;

    let entry = fixture.network.services.lock()[0].clone();
    assert_eq!(format!("{:?}", entry.cluster_ips), "[10.96.1.1]");
    assert_eq!((entry.ports[0].port, entry.ports[0].node_port), (6443, None));
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reserved_host_port_is_ignored_only_for_its_protocol() {
    let fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);

    let ports = json!([
        {"containerPort": 80, "hostPort": agent.port},
        {"containerPort": 81, "hostPort": agent.port, "protocol": "UDP"},
    ]);
    master.put("pods", "default", "p1", pod("p1", json!({"ports": ports})));
    until("the host ports", || !fixture.network.host_ports.lock().is_empty()).await;

    let targets: Vec<u16> = fixture.network.host_ports.lock().iter().map(|port| port.to.port()).collect();
    assert_eq!(targets, [81]);
    agent.stop().await;
}
