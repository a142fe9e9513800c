//! Pods that run by a leader's word.

use super::{Bench, LIMIT, node, pod};
use crate::promise::FencingService;
use crate::testing::{FakeMaster, Heard};
use raftsman_api::fencing::{
    CONDITION, FrozenReport, WITNESSES_ANNOTATION, WITNESSES_IN_USE_ANNOTATION, thaw_request_path,
};
use raftsman_proto::v1::fencing_server::FencingServer;
use raftsman_runtime::boottime;
use raftsman_runtime::border::{Pods as _, Promise};
use serde_json::{Value, json};
use std::time::Duration;
use tonic::transport::{Certificate, Identity, Server, ServerTlsConfig};

async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let waited = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(LIMIT, waited).await.expect(what);
}

/// The own Node, with one witness set.
fn node_with_witnesses(master: &FakeMaster, members: Value) {
    let annotations = json!({ WITNESSES_ANNOTATION: json!([{ "id": 7, "members": members }]).to_string() });
    let node =
        json!({ "metadata": { "name": "n1", "annotations": annotations }, "spec": { "podCIDR": "10.244.1.0/24" } });
    master.put("nodes", "", "n1", node);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_witness_keeps_the_promise_without_masters_also_after_a_restart_of_the_agent() {
    let mut bench = Bench::new();
    let (ca, certificate, key) = bench.pki.host("system:nodes");
    let tls =
        ServerTlsConfig::new().identity(Identity::from_pem(certificate, key)).client_ca_root(Certificate::from_pem(ca));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, witness) = (listener.local_addr().unwrap(), FencingService::new("n2"));
    let ledger = witness.ledger();
    let server = Server::builder().tls_config(tls).unwrap().add_service(FencingServer::new(witness));
    tokio::spawn(server.serve_with_incoming(tokio_stream::wrappers::TcpListenerStream::new(listener)));
    let master = bench.master().await;
    node_with_witnesses(&master, json!([{ "name": "n2", "address": address }]));
    *bench.cluster.valid.lock() = Some(LIMIT);
    let agent = bench.agent(&[&master]);
    bench
        .hear(|heard| match heard {
            Heard::Node(node) => (node["metadata"]["annotations"][WITNESSES_IN_USE_ANNOTATION] == "7").then_some(()),
            _ => None,
        })
        .await;
    *bench.cluster.valid.lock() = None;
    master.kill();
    agent.stop().await;
    let before = bench.pods.promise();
    let restarted = boottime();
    let agent = bench.agent(&[&master]);
    until("the promise is extended", || bench.pods.promise().until > restarted + LIMIT).await;
    assert_eq!(bench.pods.promise().epoch, before.epoch);
    let now = boottime();
    assert!(ledger.lock().silent_for("n1", now) <= now - restarted, "the witness has recorded its vouch");
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reports_its_frozen_pods_and_thaws_them_on_request() {
    let mut bench = Bench::new();
    let master = bench.master().await;
    node(&master);
    let mut db = pod("db", json!({}));
    db["metadata"]["annotations"] = json!({ "raftsman.io/fencing": "freeze" });
    db["status"] = json!({ "phase": "Pending", "conditions": [{ "type": CONDITION, "status": "True" }] });
    master.put("pods", "default", "db", db);
    *bench.cluster.valid.lock() = Some(LIMIT);
    let agent = bench.agent(&[&master]);
    bench.phase("db", "Running").await;
    *bench.cluster.valid.lock() = None;
    master.kill();
    agent.stop().await;
    bench.pods.set_promise(Promise { epoch: bench.pods.promise().epoch + 1, until: Duration::ZERO });
    let request = thaw_request_path(bench.dir.path());
    std::fs::write(&request, "").unwrap();
    let agent = bench.agent(&[&master]);
    let report = || -> Option<FrozenReport> {
        serde_json::from_slice(&std::fs::read(FrozenReport::path(bench.dir.path())).ok()?).ok()
    };
    until("the agent reports", || report().is_some()).await;
    let frozen = FrozenReport { pods: vec!["default/db".to_owned()], thawed: false };
    assert_eq!(report(), Some(frozen), "a request from before the agent's start counts for nothing");
    std::fs::write(&request, "").unwrap();
    until("the pod is thawed", || report() == Some(FrozenReport { pods: Vec::new(), thawed: true })).await;
    assert!(!bench.pods.pods.lock()["db"].fence.unwrap().frozen);
    assert_eq!(bench.pods.runs(), 1);
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fenced_pod_waits_for_a_leaders_word_and_goes_on_by_another_one() {
    let mut bench = Bench::new();
    let master = bench.master().await;
    node(&master);
    let fenced = |uid: &str| {
        let mut pod = pod(uid, json!({}));
        pod["metadata"]["annotations"] = json!({ "raftsman.io/fencing": "freeze" });
        pod
    };
    let agent = bench.agent(&[&master]);
    master.put("pods", "default", "p1", fenced("p1"));
    master.put("pods", "default", "p2", fenced("p2"));
    master.put("pods", "default", "free", pod("free", json!({})));
    bench.phase("free", "Running").await;
    assert_eq!(bench.pods.runs(), 1, "a fenced pod runs though no leader answers");
    *bench.cluster.valid.lock() = Some(LIMIT);
    let asked =
        |uid: &'static str| move |heard: &Heard| matches!(heard, Heard::Admission(of) if of == uid).then_some(());
    bench.phase("p1", "Running").await;
    while bench.pods.runs() < 3 {
        tokio::task::yield_now().await;
    }
    // The promise ends; while nobody answers, one pod is given away.
    *bench.cluster.valid.lock() = None;
    let promise = raftsman_runtime::border::Pods::promise(&*bench.pods);
    raftsman_runtime::border::Pods::set_promise(
        &*bench.pods,
        raftsman_runtime::border::Promise { epoch: promise.epoch + 1, until: Duration::ZERO },
    );
    assert!(bench.pods.pods.lock()["p1"].fence.unwrap().frozen);
    agent.stop().await;
    while bench.heard.try_recv().is_ok() {}
    bench.cluster.refuse_words.lock().push("p2".to_owned());
    *bench.cluster.valid.lock() = Some(LIMIT);
    let agent = bench.agent(&[&master]);
    bench.hear(asked("p1")).await;
    let thawed = async {
        loop {
            let (p1, p2) = {
                let pods = bench.pods.pods.lock();
                (pods["p1"].fence.is_some_and(|fence| !fence.frozen), pods.contains_key("p2"))
            };
            if p1 && !p2 {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(LIMIT, thawed).await.expect("one goes on, the other goes");
    assert_eq!(bench.pods.runs(), 3, "something was started again");
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_says_whether_it_fences_as_masters_come_and_go() {
    let mut bench = Bench::new();
    let master = bench.master().await;
    node(&master);
    let says = |expected: &'static str| {
        move |heard: &Heard| match heard {
            Heard::Node(node) => (node["metadata"]["annotations"]["raftsman.io/fencing"] == expected).then_some(()),
            _ => None,
        }
    };
    let agent = bench.agent(&[&master]);
    for (masters, expected) in [(1, "kubernetes"), (3, "freeze"), (1, "kubernetes")] {
        master.count(masters);
        bench.hear(says(expected)).await;
    }
    agent.stop().await;
}
