//! NetworkPolicies reach the network before the pods that they isolate, and stay in force if the masters do not send
//! any.

use crate::agent::tests::{Fixture, TEST_TIMEOUT, pod, put_nodes};
use raftsman_network::interface::policy::{AddressSet, AllowRule, Isolation, Peer, PolicyUpdate, Ports, SetMember};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const POLICIES: &str = "raftsman.io/policies";
const ADDRESSES: &str = "raftsman.io/addresses";

fn from_set() -> Option<Arc<Isolation>> {
    let allowed = AllowRule { peers: vec![Peer::Pods("s".to_owned())], ports: Ports::All };
    Some(Arc::new(Isolation { tenant: None, ingress: Some(vec![allowed]), egress: None }))
}

async fn wait_for_update<T>(fixture: &Fixture, find: impl Fn(&[(PolicyUpdate, Vec<String>)]) -> Option<T>) -> T {
    let first_match = async {
        loop {
            if let Some(update) = find(&fixture.network.policies.lock()) {
                return update;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, first_match).await.expect("timed out waiting for a policy update")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_is_isolated_before_it_is_attached() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);

    let policy = json!({"pods": {}, "ingress": [{"peers": [{"pods": "s"}]}]});
    master.put(ADDRESSES, "", "s-1-0", json!({"set": "s", "pods": ["10.244.2.9"]}));
    master.put(POLICIES, "default", "few", policy);

    let agent = fixture.start_agent(&[&master]);
    master.put("pods", "default", "p1", pod("p1", json!({})));
    fixture.wait_for_phase("p1", "Running").await;

    let is_p1 = |(uid, isolation): &(String, Option<Arc<Isolation>>)| uid == "p1" && *isolation == from_set();
    let first = |all: &[(PolicyUpdate, Vec<String>)]| {
        all.iter().find(|(update, _)| update.pods.iter().any(is_p1)).map(|(_, attached)| attached.clone())
    };
    assert_eq!(
        wait_for_update(&fixture, first).await,
        Vec::<String>::new(),
        "the pod was attached before it was isolated"
    );

    let member = SetMember { ip: "10.244.2.9".parse().unwrap(), port: None };
    let slice = AddressSet { set: "s".to_owned(), members: vec![member] };
    wait_for_update(&fixture, |all| {
        all[0].0.addresses.contains(&("s-1-0".to_owned(), Some(Arc::new(slice.clone())))).then_some(())
    })
    .await;

    // Removing one address sends only that slice.
    fixture.network.policies.lock().clear();
    master.put(ADDRESSES, "", "s-1-0", json!({"set": "s"}));
    let update = wait_for_update(&fixture, |all| Some(all.first()?.0.clone())).await;
    let none = AddressSet { set: "s".to_owned(), members: Vec::new() };
    let addresses = vec![("s-1-0".to_owned(), Some(Arc::new(none)))];
    assert_eq!(update, PolicyUpdate { is_full: false, addresses, pods: Vec::new() });

    master.delete(POLICIES, "default", "few", true);
    let open = ("p1".to_owned(), Some(Arc::default()));
    wait_for_update(&fixture, |all| all.iter().any(|(update, _)| update.pods.contains(&open)).then_some(())).await;

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_deleted_while_the_agent_was_down_is_removed() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    master.put(POLICIES, "default", "few", json!({"pods": {}, "ingress": [{"peers": [{"pods": "s"}]}]}));
    master.put("pods", "default", "p1", pod("p1", json!({})));

    let agent = fixture.start_agent(&[&master]);
    fixture.wait_for_phase("p1", "Running").await;
    agent.stop().await;

    master.delete(POLICIES, "default", "few", false);
    fixture.network.policies.lock().clear();
    let agent = fixture.start_agent(&[&master]);
    let open = ("p1".to_owned(), Some(Arc::default()));
    wait_for_update(&fixture, |all| all.iter().any(|(update, _)| update.pods.contains(&open)).then_some(())).await;

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_does_not_start_if_its_policies_cannot_be_applied() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);
    wait_for_update(&fixture, |all| (!all.is_empty()).then_some(())).await;

    *fixture.network.rejects_policies.lock() = true;
    master.put("pods", "default", "p1", pod("p1", json!({})));
    let message = fixture
        .wait_for(|received| match received {
            crate::testing::Received::Event(reason, message) if reason == "FailedCreatePodSandBox" => {
                Some(message.clone())
            }
            _ => None,
        })
        .await;
    assert!(message.contains("no such rules here"), "{message}");
    assert!(fixture.network.attached.lock().is_empty());

    *fixture.network.rejects_policies.lock() = false;
    fixture.wait_for_phase("p1", "Running").await;

    agent.stop().await;
}
