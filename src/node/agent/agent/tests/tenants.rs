//! A node isolates the pods of tenants, and makes no requests for them.

use crate::agent::tests::{Fixture, pod, put_nodes};
use crate::testing::Received;
use raftsman_api::isolation::{POLICIES, TENANT_POLICY};
use raftsman_network::interface::policy::{Isolation, Peer};
use serde_json::{Value, json};
use std::sync::Arc;

fn tenant_policy() -> Value {
    json!({"defaultIngress": [{"peers": [{"pods": "own"}]}]})
}

fn isolation(fixture: &Fixture, uid: &str) -> Arc<Isolation> {
    let updates = fixture.network.policies.lock();
    let mut pods = updates.iter().flat_map(|(update, _)| &update.pods);

    pods.rfind(|(pod, _)| pod == uid).unwrap().1.clone().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_pod_is_isolated_by_default() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    master.put(POLICIES, "default", TENANT_POLICY, tenant_policy());
    master.put("pods", "default", "p1", pod("p1", json!({})));

    let agent = fixture.start_agent(&[&master]);
    fixture.wait_for_phase("p1", "Running").await;

    let default = isolation(&fixture, "p1");
    let peers: Vec<&Peer> = default.ingress.iter().flatten().flat_map(|rule| &rule.peers).collect();
    assert_eq!(default.tenant.as_deref(), Some("default"));
    assert_eq!(*peers[0], Peer::Pods("own".to_owned()));
    assert_eq!(
        *peers[1],
        Peer::Block { cidr: "0.0.0.0/0".parse().unwrap(), except: vec!["10.244.0.0/16".parse().unwrap()] }
    );

    let too_many = vec![json!({"peers": [{"pods": "own"}]}); 600];
    master.put(POLICIES, "default", "closed", json!({"ingress": [], "egress": too_many}));
    master.put("pods", "default", "p2", pod("p2", json!({})));
    fixture.wait_for_phase("p2", "Running").await;

    let own = isolation(&fixture, "p2");
    assert_eq!(own.ingress, Some(Vec::new()), "the default does not widen a policy");
    assert_eq!(own.egress.as_ref().unwrap().len(), 500);

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_makes_no_requests_for_a_tenant() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    master.put(POLICIES, "default", TENANT_POLICY, tenant_policy());
    let agent = fixture.start_agent(&[&master]);

    let target = json!({"host": "127.0.0.1", "port": master.address.port()});
    for (uid, container) in [
        ("probe", json!({"livenessProbe": {"tcpSocket": target}})),
        ("hook", json!({"lifecycle": {"preStop": {"httpGet": target}}})),
    ] {
        master.put("pods", "default", uid, pod(uid, container));
        assert_eq!(fixture.wait_for_phase(uid, "Failed").await["reason"], "ForbiddenForTenant");
    }

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn git_does_not_run_for_a_pod_with_an_egress_policy() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    master.put(POLICIES, "default", "closed", json!({"egress": []}));

    let mut cloning = pod("p1", json!({"volumeMounts": [{"name": "g", "mountPath": "/g"}]}));
    cloning["spec"]["volumes"] =
        json!([{"name": "g", "gitRepo": {"repository": format!("http://{}/r", master.address)}}]);
    master.put("pods", "default", "p1", cloning);

    let agent = fixture.start_agent(&[&master]);
    let failed_mount = |received: &Received| match received {
        Received::Event(reason, message) if reason == "FailedMount" => Some(message.clone()),
        _ => None,
    };
    assert!(fixture.wait_for(failed_mount).await.contains("egress NetworkPolicy"));

    agent.stop().await;
}
