//! Master failures and agent restarts.

use crate::agent::tests::{Fixture, TEST_TIMEOUT, deleting, pod, put_nodes};
use crate::fencing::{FencingService, LeaseState};
use crate::stream::{Cache, Client, DesiredState, Identity};
use crate::testing::Received;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

#[tokio::test]
async fn masters_are_known_before_the_stream_starts() {
    let fixture = Fixture::new();
    let configured = fixture.start_master().await;
    let remembered = fixture.start_master().await;
    let config = fixture.configure(&[&configured, &remembered]);
    let (events, _receiver) = tokio::sync::mpsc::unbounded_channel();
    let desired =
        DesiredState::new("n1", Cache::open(config.data_dir.join("node/desired")).unwrap(), Arc::default(), events);
    let lease = Arc::new(LeaseState::open(&config, fixture.pods.clone(), FencingService::new("n1").ledger()));
    let client = Client::new(&config, Identity::load(&config.pki.dir).unwrap(), desired, &lease);
    assert_eq!(*client.known_masters.read(), [configured.address.to_string(), remembered.address.to_string()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_agent_adopts_pods_without_masters() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);

    master.put("pods", "default", "p1", pod("p1", json!({})));
    master.put("pods", "default", "p2", pod("p2", json!({})));
    let mut running = std::collections::BTreeSet::new();
    fixture
        .wait_for(|received| match received {
            Received::Pod(uid, status) if status["phase"] == "Running" => {
                running.insert(uid.clone());
                (running.len() == 2).then_some(())
            }
            _ => None,
        })
        .await;

    agent.stop().await;
    master.kill();

    // Restart with no reachable master: the exited container is restarted, and the other is left alone.
    let agent = fixture.start_agent(&[]);
    let ended = async {
        fixture.pods.exit("p1", "c", 1);
        while fixture.pods.start_count() < 3 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, ended).await.unwrap();
    assert_eq!(fixture.pods.started.lock()[2], ("p1".to_owned(), "c".to_owned(), 1));
    agent.stop().await;

    // p2 was deleted while the agent was down; the sync reveals that.
    let master = fixture.start_master().await;
    master.delete("pods", "default", "p2", false);
    let agent = fixture.start_agent(&[&master]);
    let gone = async {
        while fixture.pods.pods.lock().contains_key("p2") {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, gone).await.unwrap();
    assert!(fixture.pods.pods.lock().contains_key("p1"));
    assert_eq!(fixture.pods.start_count(), 3);

    agent.stop().await;
}

async fn wait_for_starts(fixture: &Fixture, count: usize) {
    let started = async {
        while fixture.pods.start_count() < count {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, started).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn job_pod_waits_for_the_masters_after_a_reboot() {
    let fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);
    let pod_with = |uid: &str, policy: &str| {
        let mut pod = pod(uid, json!({}));
        pod["spec"]["restartPolicy"] = json!(policy);
        pod
    };
    for (uid, policy) in [("evicted", "Never"), ("kept", "OnFailure"), ("web", "Always")] {
        master.put("pods", "default", uid, pod_with(uid, policy));
    }
    wait_for_starts(&fixture, 3).await;
    agent.stop().await;
    master.kill();
    // A power cut loses the container records, and the runtime recreates the sandboxes at boot.
    for observed in fixture.pods.pods.lock().values_mut() {
        observed.containers.clear();
    }
    let restarted = || fixture.pods.started.lock()[3..].iter().map(|(uid, ..)| uid.clone()).collect::<Vec<_>>();

    let agent = fixture.start_agent(&[]);
    wait_for_starts(&fixture, 4).await;
    agent.stop().await;
    assert_eq!(restarted(), ["web"]);

    let master = fixture.start_master().await;
    master.put("pods", "default", "evicted", deleting(pod_with("evicted", "Never")));
    let agent = fixture.start_agent(&[&master]);
    wait_for_starts(&fixture, 5).await;
    agent.stop().await;
    assert_eq!(restarted(), ["web", "kept"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_is_not_reported_unready_during_agent_restart() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);

    let ready = |received: &Received| match received {
        Received::Node(node) => {
            let conditions = node["status"]["conditions"].as_array().unwrap();
            conditions.iter().find(|condition| condition["type"] == "Ready").map(|ready| ready["status"] == "True")
        }
        _ => None,
    };

    let agent = fixture.start_agent(&[&master]);
    fixture.wait_for(|received| ready(received).filter(|ready| *ready)).await;
    agent.stop().await;
    while fixture.received.try_recv().is_ok() {}

    let network = Arc::clone(&fixture.network);
    let busy = network.busy.lock().await;
    let agent = fixture.start_agent(&[&master]);
    fixture.wait_for(|received| matches!(received, Received::Hello(_)).then_some(())).await;
    // Long enough for a premature report to arrive.
    let early = tokio::time::timeout(Duration::from_millis(300), fixture.wait_for(ready)).await;
    assert!(early.is_err(), "the node was reported before its network was configured");

    drop(busy);
    assert!(fixture.wait_for(ready).await);

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fails_over_when_a_master_dies_or_stops_responding() {
    let mut fixture = Fixture::new();
    let masters = [fixture.start_master().await, fixture.start_master().await];
    let agent = fixture.start_agent(&[&masters[0], &masters[1]]);

    let first = fixture
        .wait_for(|received| if let Received::Hello(hello) = received { Some(hello.clone()) } else { None })
        .await;
    assert_eq!((first.cluster_id.as_str(), first.node.as_str()), ("id", "n1"));

    // The agent may be connected to either, so mute both and then kill one.
    *masters[0].muted.lock() = true;
    *masters[1].muted.lock() = true;
    fixture.wait_for(|received| matches!(received, Received::Hello(_)).then_some(())).await;

    *masters[0].muted.lock() = false;
    *masters[1].muted.lock() = false;
    masters[0].kill();
    masters[1].put("pods", "default", "p1", pod("p1", json!({"image": "absent:1"})));
    fixture
        .wait_for(|received| {
            matches!(received, Received::Event(reason, _) if reason == "NetworkNotReady").then_some(())
        })
        .await;

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resends_rejected_report() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    *fixture.cluster.reports_to_reject.lock() = 3;
    let agent = fixture.start_agent(&[&master]);
    master.put("pods", "default", "p1", pod("p1", json!({})));
    fixture.wait_for_phase("p1", "Running").await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_masters_may_use_the_nodes_service() {
    use raftsman_proto::v1::agent_client::AgentClient;
    use raftsman_proto::v1::{LogsRequest, PodRef};
    use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    let agent = fixture.start_agent(&[&master]);
    fixture.wait_for(|received| matches!(received, Received::Hello(_)).then_some(())).await;

    for (organization, allowed) in [("raftsman:masters", true), ("system:nodes", false), ("system:masters", false)] {
        let (ca, certificate, key) = fixture.pki.host(organization);
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(ca))
            .identity(Identity::from_pem(certificate, key));
        let endpoint = Endpoint::new(format!("https://127.0.0.1:{}", agent.port)).unwrap().tls_config(tls).unwrap();
        let mut client = AgentClient::new(endpoint.connect().await.unwrap());

        let pod = Some(PodRef { namespace: "default".to_owned(), name: "p".to_owned(), uid: "p".to_owned() });
        let response = client.logs(LogsRequest { pod, container: "c".to_owned(), ..LogsRequest::default() }).await;
        match allowed {
            true => {
                let chunk = response.unwrap().into_inner().message().await.unwrap().unwrap();
                assert_eq!(&chunk.data[..], b"log of c\n");
            }
            false => assert_eq!(response.unwrap_err().code(), tonic::Code::PermissionDenied, "{organization}"),
        }
    }

    agent.stop().await;
}
