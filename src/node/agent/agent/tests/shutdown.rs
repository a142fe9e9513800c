//! Agent tests for graceful node shutdown.

use crate::agent::tests::pressure::condition;
use crate::agent::tests::{Fixture, pod, put_nodes};
use crate::testing::Received;
use raftsman_runtime::interface::{ContainerPhase, Pods as _};
use serde_json::json;
use std::collections::BTreeMap;

async fn is_running(bench: &Fixture, uid: &str) -> bool {
    let containers = bench.pods.pod(uid).await.map(|pod| pod.containers).unwrap_or_default();
    containers.iter().any(|container| matches!(container.phase, ContainerPhase::Running { .. }))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configured_grace_period_fails_pods_like_the_kubelet() {
    let mut bench = Fixture::new();
    bench.is_shutting_down = || true;
    bench.kubelet.shutdown_grace_period = Some("5s".to_owned());
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    master.put("pods", "default", "p1", pod("p1", json!({})));
    bench.wait_for_phase("p1", "Running").await;

    let stopped = tokio::spawn(agent.stop());
    let mut shutting_down = false;
    let mut failed = None;
    let status = bench.wait_for(|received| {
        match received {
            Received::Node(node) => {
                shutting_down |= condition(&node["status"], "Ready")
                    .is_some_and(|ready| ready["message"] == "node is shutting down");
            }
            Received::Pod(uid, status) if uid == "p1" && status["phase"] == "Failed" => failed = Some(status.clone()),
            _ => {}
        }
        failed.clone().filter(|_| shutting_down)
    });

    let status = status.await;
    assert_eq!(status["reason"], "Terminated");
    assert_eq!(status["message"], "Pod was terminated in response to imminent node shutdown.");
    assert_eq!(condition(&status, "DisruptionTarget").unwrap()["reason"], "TerminationByKubelet");

    stopped.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn by_default_all_pods_stop_and_those_that_always_restart_run_again() {
    let mut bench = Fixture::new();
    bench.is_shutting_down = || true;
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    for (uid, policy) in [("server", "Always"), ("job", "Never")] {
        let mut pod = pod(uid, json!({}));
        pod["spec"]["restartPolicy"] = json!(policy);
        master.put("pods", "default", uid, pod);
        bench.wait_for_phase(uid, "Running").await;
    }

    agent.stop().await;
    assert!(!is_running(&bench, "server").await && !is_running(&bench, "job").await);

    let mut last = BTreeMap::new();
    while let Ok(received) = bench.received.try_recv() {
        if let Received::Pod(uid, status) = received {
            last.insert(uid, status);
        }
    }

    let server = &last["server"];
    let job = &last["job"];
    assert_eq!((&job["phase"], &job["reason"]), (&json!("Failed"), &json!("Terminated")));
    assert_eq!(server["phase"], "Running");
    assert_eq!(condition(server, "Ready").unwrap()["status"], "False");
    assert!(condition(server, "DisruptionTarget").is_none(), "it would outlast the reboot: {server}");

    bench.is_shutting_down = || false;
    let agent = bench.start_agent(&[&master]);
    let restarted = bench.wait_for(|received| match received {
        Received::Pod(uid, status) if uid == "server" => {
            condition(status, "Ready").filter(|ready| ready["status"] == "True").map(drop)
        }
        _ => None,
    });
    restarted.await;

    agent.stop().await;
    assert!(is_running(&bench, "server").await, "stopping only the agent leaves pods running");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_job_fails_even_if_no_master_stored_that_before_the_boot() {
    let mut bench = Fixture::new();
    bench.is_shutting_down = || true;
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    let mut job = pod("job", json!({}));
    job["spec"]["restartPolicy"] = json!("Never");
    master.put("pods", "default", "job", job.clone());
    job["status"] = bench.wait_for_phase("job", "Running").await;

    agent.stop().await;
    while bench.received.try_recv().is_ok() {}
    master.put("pods", "default", "job", job);

    bench.is_shutting_down = || false;
    let agent = bench.start_agent(&[&master]);
    let status = bench.wait_for(|received| match received {
        Received::Pod(uid, status) if uid == "job" && status["phase"] != "Running" => Some(status.clone()),
        _ => None,
    });

    let status = status.await;
    assert_eq!((&status["phase"], &status["reason"]), (&json!("Failed"), &json!("Terminated")));
    assert_eq!(condition(&status, "DisruptionTarget").unwrap()["reason"], "TerminationByKubelet");

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removal_of_a_deleted_pod_is_reported_before_the_agent_exits() {
    let mut bench = Fixture::new();
    bench.is_shutting_down = || true;
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    master.put("pods", "default", "p1", pod("p1", json!({})));
    let mut deleted = pod("p1", json!({}));
    deleted["status"] = bench.wait_for_phase("p1", "Running").await;
    deleted["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");

    let stopped = tokio::spawn(agent.stop());
    bench
        .wait_for(|received| matches!(received, Received::Event(reason, _) if reason == "Killing").then_some(()))
        .await;

    master.put("pods", "default", "p1", deleted.clone());
    deleted["status"] = bench.wait_for_phase("p1", "Failed").await;
    master.put("pods", "default", "p1", deleted);

    stopped.await.unwrap();
    bench.wait_for(|received| matches!(received, Received::Gone(uid) if uid == "p1").then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grace_period_of_zero_leaves_pods_alone() {
    let mut bench = Fixture::new();
    bench.is_shutting_down = || true;
    bench.kubelet.shutdown_grace_period = Some("0s".to_owned());
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);
    master.put("pods", "default", "p1", pod("p1", json!({})));
    bench.wait_for_phase("p1", "Running").await;
    agent.stop().await;
    assert!(is_running(&bench, "p1").await);
}
