//! Fenced pods, which run only with a grant from the leader.

use crate::agent::tests::{Fixture, TEST_TIMEOUT, pod, put_nodes};
use crate::fencing::FencingService;
use crate::testing::{FakeMaster, Received};
use raftsman_api::fencing::{
    CONDITION, FrozenReport, WITNESSES_ANNOTATION, WITNESSES_IN_USE_ANNOTATION, thaw_request_path,
};
use raftsman_proto::v1::fencing_server::FencingServer;
use raftsman_runtime::interface::{FencingLease, Pods as _};
use raftsman_sys::boottime;
use serde_json::{Value, json};
use std::time::Duration;
use tonic::transport::{Certificate, Identity, Server, ServerTlsConfig};

async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let waited = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, waited).await.expect(what);
}

/// Puts the agent's own Node, with one witness set.
fn node_with_witnesses(master: &FakeMaster, members: Value) {
    let annotations = json!({ WITNESSES_ANNOTATION: json!([{ "id": 7, "members": members }]).to_string() });
    let node =
        json!({ "metadata": { "name": "n1", "annotations": annotations }, "spec": { "podCIDR": "10.244.1.0/24" } });
    master.put("nodes", "", "n1", node);
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_renew_the_lease_and_calls_take_over_when_the_stream_stalls() {
    let fixture = Fixture::new();
    let master = fixture.start_master().await;
    *fixture.cluster.heartbeat_lease_duration.lock() = Some(TEST_TIMEOUT);

    // Calls of `Renew` are refused, and the wait outlasts the hold-down after the agent's start.
    let settled = boottime() + Duration::from_secs(7);
    let agent = fixture.start_agent(&[&master]);
    until("heartbeats renew the lease", || fixture.pods.lease().until > settled + TEST_TIMEOUT).await;

    *master.muted.lock() = true;
    *fixture.cluster.lease_duration.lock() = Some(TEST_TIMEOUT);
    let stalled = boottime();
    until("a call renews the lease", || fixture.pods.lease().until > stalled + TEST_TIMEOUT).await;

    assert_eq!(fixture.pods.lease().epoch, 1);
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn witness_extends_lease_without_masters_across_agent_restart() {
    let mut fixture = Fixture::new();

    let (ca, certificate, key) = fixture.pki.host("system:nodes");
    let tls =
        ServerTlsConfig::new().identity(Identity::from_pem(certificate, key)).client_ca_root(Certificate::from_pem(ca));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let witness = FencingService::new("n2");
    let ledger = witness.ledger();
    let server = Server::builder().tls_config(tls).unwrap().add_service(FencingServer::new(witness));
    tokio::spawn(server.serve_with_incoming(tokio_stream::wrappers::TcpListenerStream::new(listener)));

    let master = fixture.start_master().await;
    node_with_witnesses(&master, json!([{ "name": "n2", "address": address }]));
    *fixture.cluster.lease_duration.lock() = Some(TEST_TIMEOUT);
    let agent = fixture.start_agent(&[&master]);
    fixture
        .wait_for(|received| match received {
            Received::Node(node) => (node["metadata"]["annotations"][WITNESSES_IN_USE_ANNOTATION] == "7").then_some(()),
            _ => None,
        })
        .await;

    *fixture.cluster.lease_duration.lock() = None;
    master.kill();
    agent.stop().await;

    let before = fixture.pods.lease();
    let restarted = boottime();
    let agent = fixture.start_agent(&[&master]);
    until("the lease is extended", || fixture.pods.lease().until > restarted + TEST_TIMEOUT).await;
    assert_eq!(fixture.pods.lease().epoch, before.epoch);
    let now = boottime();
    assert!(ledger.lock().silent_for("n1", now) <= now - restarted, "the witness has recorded its vouch");

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reports_its_frozen_pods_and_thaws_them_on_request() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);

    let mut db = pod("db", json!({}));
    db["metadata"]["annotations"] = json!({ "raftsman.io/fencing": "freeze" });
    db["status"] = json!({ "phase": "Pending", "conditions": [{ "type": CONDITION, "status": "True" }] });
    master.put("pods", "default", "db", db);

    *fixture.cluster.lease_duration.lock() = Some(TEST_TIMEOUT);
    let agent = fixture.start_agent(&[&master]);
    fixture.wait_for_phase("db", "Running").await;

    *fixture.cluster.lease_duration.lock() = None;
    master.kill();
    agent.stop().await;
    fixture.pods.set_lease(FencingLease { epoch: fixture.pods.lease().epoch + 1, until: Duration::ZERO });

    let request = thaw_request_path(fixture.dir.path());
    std::fs::write(&request, "").unwrap();
    let agent = fixture.start_agent(&[&master]);
    let report = || -> Option<FrozenReport> {
        serde_json::from_slice(&std::fs::read(FrozenReport::path(fixture.dir.path())).ok()?).ok()
    };

    until("the agent reports", || report().is_some()).await;
    let frozen = FrozenReport { pods: vec!["default/db".to_owned()], thawed: false };
    assert_eq!(report(), Some(frozen), "a request from before the agent's start is ignored");

    std::fs::write(&request, "").unwrap();
    until("the pod is thawed", || report() == Some(FrozenReport { pods: Vec::new(), thawed: true })).await;
    assert!(!fixture.pods.pods.lock()["db"].fence.unwrap().frozen);
    assert_eq!(fixture.pods.start_count(), 1);

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fenced_pod_waits_for_a_grant_and_thaws_with_a_new_one() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);

    let fenced = |uid: &str| {
        let mut pod = pod(uid, json!({}));
        pod["metadata"]["annotations"] = json!({ "raftsman.io/fencing": "freeze" });
        pod
    };

    let agent = fixture.start_agent(&[&master]);
    master.put("pods", "default", "p1", fenced("p1"));
    master.put("pods", "default", "p2", fenced("p2"));
    master.put("pods", "default", "free", pod("free", json!({})));
    fixture.wait_for_phase("free", "Running").await;
    assert_eq!(fixture.pods.start_count(), 1, "a fenced pod runs although no leader responds");

    *fixture.cluster.lease_duration.lock() = Some(TEST_TIMEOUT);
    let admission_request = |uid: &'static str| {
        move |received: &Received| matches!(received, Received::Admission(pod_uid) if pod_uid == uid).then_some(())
    };
    fixture.wait_for_phase("p1", "Running").await;
    while fixture.pods.start_count() < 3 {
        tokio::task::yield_now().await;
    }

    // The lease expires. While no master responds, one pod is reassigned.
    *fixture.cluster.lease_duration.lock() = None;
    let lease = raftsman_runtime::interface::Pods::lease(&*fixture.pods);
    raftsman_runtime::interface::Pods::set_lease(
        &*fixture.pods,
        raftsman_runtime::interface::FencingLease { epoch: lease.epoch + 1, until: Duration::ZERO },
    );
    assert!(fixture.pods.pods.lock()["p1"].fence.unwrap().frozen);

    agent.stop().await;
    while fixture.received.try_recv().is_ok() {}
    fixture.cluster.denied_grants.lock().push("p2".to_owned());
    *fixture.cluster.lease_duration.lock() = Some(TEST_TIMEOUT);
    let agent = fixture.start_agent(&[&master]);
    fixture.wait_for(admission_request("p1")).await;

    let thawed = async {
        loop {
            let (p1, p2) = {
                let pods = fixture.pods.pods.lock();
                (pods["p1"].fence.is_some_and(|fence| !fence.frozen), pods.contains_key("p2"))
            };
            if p1 && !p2 {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, thawed).await.expect("one pod is thawed and the other is removed");
    assert_eq!(fixture.pods.start_count(), 3, "a container was restarted");

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_fencing_policy_as_master_count_changes() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);

    let reports_policy = |expected: &'static str| {
        move |received: &Received| match received {
            Received::Node(node) => (node["metadata"]["annotations"]["raftsman.io/fencing"] == expected).then_some(()),
            _ => None,
        }
    };

    let agent = fixture.start_agent(&[&master]);
    for (masters, expected) in [(1, "kubernetes"), (3, "freeze"), (1, "kubernetes")] {
        master.set_master_count(masters);
        fixture.wait_for(reports_policy(expected)).await;
    }

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_pod_is_fenced_before_its_grant_when_the_cluster_grows() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    master.set_master_count(1);
    *fixture.cluster.lease_duration.lock() = Some(TEST_TIMEOUT);

    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "s", "controller": true});
    let mut database = pod("db", json!({}));
    database["metadata"]["ownerReferences"] = json!([owner]);

    let agent = fixture.start_agent(&[&master]);
    master.put("pods", "default", "db", database);
    fixture.wait_for_phase("db", "Running").await;
    assert!(!fixture.pods.pods.lock()["db"].spec.fenced);

    master.set_master_count(3);
    fixture.wait_for(|received: &Received| matches!(received, Received::Admission(_)).then_some(())).await;

    assert!(fixture.pods.pods.lock()["db"].fence.is_some_and(|fence| !fence.frozen));
    assert_eq!(fixture.pods.start_count(), 1);
    agent.stop().await;
}
