//! What an agent does with running pods after an upgrade.

use crate::agent::tests::{Fixture, pod, put_nodes};
use crate::testing::Received;
use raftsman_runtime::interface::{ContainerPhase, Pods as _};
use serde_json::json;

/// Asserts that the pod's only container is still the first instance.
async fn assert_runs_on(fixture: &Fixture, uid: &str) {
    let containers = fixture.pods.pod(uid).await.unwrap().containers;

    assert!(
        matches!(&containers[..], [only] if matches!(only.phase, ContainerPhase::Running { .. })),
        "{containers:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn running_pod_is_adopted_although_allocatable_memory_has_shrunk() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    let put_node = |memory: &str| {
        let status = json!({ "allocatable": { "memory": memory } });
        let node = json!({ "metadata": { "name": "n1" }, "spec": { "podCIDR": "10.244.1.0/24" }, "status": status });
        master.put("nodes", "", "n1", node);
    };
    let large_pod = |uid: &str| pod(uid, json!({ "resources": { "requests": { "memory": "2Gi" } } }));

    put_node("8Gi");
    master.put("pods", "default", "old", large_pod("old"));
    let agent = fixture.start_agent(&[&master]);
    fixture.wait_for_phase("old", "Running").await;

    put_node("1Gi");
    master.put("pods", "default", "new", large_pod("new"));
    assert_eq!(fixture.wait_for_phase("new", "Failed").await["reason"], "OutOfmemory");
    agent.stop().await;

    let agent = fixture.start_agent(&[&master]);
    fixture.wait_for_phase("old", "Running").await;
    assert_runs_on(&fixture, "old").await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn master_below_the_window_changes_no_pod() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    master.put("pods", "default", "kept", pod("kept", json!({})));

    let agent = fixture.start_agent(&[&master]);
    fixture.wait_for_phase("kept", "Running").await;
    agent.stop().await;

    *fixture.cluster.is_outdated.lock() = true;
    master.delete("pods", "default", "kept", false);
    master.put("pods", "default", "ignored", pod("ignored", json!({})));

    // An agent that followed this master would send only one `Hello`.
    while fixture.received.try_recv().is_ok() {}
    let agent = fixture.start_agent(&[&master]);
    for _ in 0..3 {
        fixture.wait_for(|received| matches!(received, Received::Hello(_)).then_some(())).await;
    }

    assert_runs_on(&fixture, "kept").await;
    assert!(fixture.pods.pod("ignored").await.is_err());
    agent.stop().await;
}
