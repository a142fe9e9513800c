//! Agent tests for pods that the node evicts.

use crate::agent::tests::{Fixture, pod, put_nodes};
use raftsman_node_objects::cache::ObjectCache;
use serde_json::{Value, json};

pub(super) fn condition<'a>(status: &'a Value, kind: &str) -> Option<&'a Value> {
    status["conditions"].as_array()?.iter().find(|condition| condition["type"] == kind)
}

#[tokio::test(flavor = "multi_thread")]
async fn evicts_container_over_ephemeral_storage_limit() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);

    let written = raftsman_runtime::interface::Pods::pod_dir(&*bench.pods, "p1").join("written/c");
    std::fs::create_dir_all(&written).unwrap();
    std::fs::write(written.join("file"), vec![1; 64 << 10]).unwrap();

    let agent = bench.start_agent(&[&master]);
    master.put("pods", "default", "p1", pod("p1", json!({"resources": {"limits": {"ephemeral-storage": "16Ki"}}})));
    let status = bench.wait_for_phase("p1", "Failed").await;
    assert_eq!(status["reason"], "Evicted");
    assert_eq!(status["message"], "Container c exceeded its local ephemeral storage limit \"16Ki\". ");
    assert!(condition(&status, "DisruptionTarget").is_none(), "exceeding its own limit is not a disruption: {status}");

    agent.stop().await;
}

#[test]
fn an_annotation_does_not_exempt_a_pod_from_eviction() {
    let mut annotated = pod("p1", json!({}));
    annotated["metadata"]["annotations"] = json!({"kubernetes.io/config.source": "file"});
    let mut cache = ObjectCache::default();
    let name = ("default".to_owned(), "p1".to_owned());
    cache.put("pods", &name, annotated.to_string().as_bytes()).unwrap();
    assert!(!crate::eviction::is_critical(cache.pod(&name).unwrap()));
}
