//! Tests for the pod metrics of a running agent.

use super::{Fixture, RunningAgent, TEST_TIMEOUT, pod, put_nodes};
use raftsman_node_monitoring::kubelet_api::fakes::{Login, request};
use serde_json::{Value, json};
use std::net::SocketAddr;

async fn get(fixture: &Fixture, agent: &RunningAgent, path: &str) -> String {
    let address = SocketAddr::from(([127, 0, 0, 1], agent.port));
    let login = Login::Certificate(&fixture.pki, "system:masters");
    let line = format!("GET {path}");
    let response = tokio::time::timeout(TEST_TIMEOUT, request(&fixture.pki, address, login, &line)).await;
    let (code, body) = response.unwrap().unwrap();
    assert_eq!(code, 200, "{path}: {body}");
    body
}

#[track_caller]
fn assert_has_prefixes(text: &str, prefixes: &[&str]) {
    for prefix in prefixes {
        assert!(text.lines().any(|line| line.starts_with(prefix)), "missing {prefix} in:\n{text}");
    }
}

#[tokio::test]
async fn series_follow_a_pod_from_its_start_to_its_exit() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let mut once = pod("a", json!({}));
    once["spec"]["restartPolicy"] = json!("Never");
    master.put("pods", "default", "a", once);
    let agent = fixture.start_agent(&[&master]);
    fixture.wait_for_phase("a", "Running").await;

    assert_has_prefixes(
        &get(&fixture, &agent, "/metrics").await,
        &[
            r#"kubelet_node_name{node="n1"} 1"#,
            "kubelet_running_pods 1",
            "kubelet_started_pods_total 1",
            "kubelet_pod_start_duration_seconds_count 1",
            r#"kubelet_runtime_operations_total{operation_type="start_container"} 1"#,
            r#"kubelet_evictions{eviction_signal="memory.available"} 0"#,
            "kubelet_certificate_manager_client_ttl_seconds ",
            "process_cpu_seconds_total ",
            "coredns_cache_misses_total 7",
            "raftsman_logs_",
        ],
    );
    let container = r#"container_memory_working_set_bytes{container="c","#;
    for path in ["/metrics/cadvisor", "/metrics/resource"] {
        assert_has_prefixes(&get(&fixture, &agent, path).await, &[container]);
    }
    let summary: Value = serde_json::from_str(&get(&fixture, &agent, "/stats/summary").await).unwrap();
    assert_eq!(summary["node"]["nodeName"], "n1");
    assert_eq!(summary["node"]["memory"]["workingSetBytes"], 4096);
    assert_eq!(summary["node"]["network"]["rxBytes"], 100);
    assert_eq!(summary["pods"][0]["podRef"], json!({"name": "a", "namespace": "default", "uid": "a"}));

    fixture.pods.exit("a", "c", 139);
    fixture.wait_for_phase("a", "Failed").await;
    let terminated = r#"kubelet_terminated_containers_total{container_type="container",exit_code="139","#;
    assert_has_prefixes(&get(&fixture, &agent, "/metrics").await, &[terminated]);
    assert!(!get(&fixture, &agent, "/metrics/cadvisor").await.contains(container));
    agent.stop().await;
}
