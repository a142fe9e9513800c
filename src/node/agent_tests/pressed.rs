//! Pods that their node ends.

use super::{Bench, node, pod};
use crate::testing::Heard;
use serde_json::{Value, json};

fn condition<'a>(status: &'a Value, kind: &str) -> Option<&'a Value> {
    status["conditions"].as_array()?.iter().find(|condition| condition["type"] == kind)
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_end_with_their_machine_and_say_so() {
    let mut bench = Bench::new();
    bench.kubelet.shutdown_grace_period = Some("5s".to_owned());
    let master = bench.master().await;
    node(&master);
    let agent = bench.agent(&[&master]);
    master.put("pods", "default", "p1", pod("p1", json!({})));
    bench.phase("p1", "Running").await;
    let stopped = tokio::spawn(agent.stop());
    let (mut left, mut failed) = (false, None);
    let status = bench.hear(|heard| {
        match heard {
            Heard::Node(node) => {
                left |= condition(&node["status"], "Ready")
                    .is_some_and(|ready| ready["message"] == "node is shutting down");
            }
            Heard::Pod(uid, status) if uid == "p1" && status["phase"] == "Failed" => failed = Some(status.clone()),
            _ => {}
        }
        failed.clone().filter(|_| left)
    });
    let status = status.await;
    assert_eq!(status["reason"], "Terminated");
    assert_eq!(status["message"], "Pod was terminated in response to imminent node shutdown.");
    assert_eq!(condition(&status, "DisruptionTarget").unwrap()["reason"], "TerminationByKubelet");
    stopped.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_that_writes_more_than_it_may_is_evicted() {
    let mut bench = Bench::new();
    let master = bench.master().await;
    node(&master);
    let written = raftsman_runtime::border::Pods::pod_dir(&*bench.pods, "p1").join("written/c");
    std::fs::create_dir_all(&written).unwrap();
    std::fs::write(written.join("file"), vec![1; 64 << 10]).unwrap();
    let agent = bench.agent(&[&master]);
    master.put("pods", "default", "p1", pod("p1", json!({"resources": {"limits": {"ephemeral-storage": "16Ki"}}})));
    let status = bench.phase("p1", "Failed").await;
    assert_eq!(status["reason"], "Evicted");
    assert_eq!(status["message"], "Container c exceeded its local ephemeral storage limit \"16Ki\". ");
    assert!(condition(&status, "DisruptionTarget").is_none(), "it is its own fault: {status}");
    agent.stop().await;
}

#[test]
fn an_annotation_does_not_exempt_a_pod_from_eviction() {
    let mut claims = pod("p1", json!({}));
    claims["metadata"]["annotations"] = json!({"kubernetes.io/config.source": "file"});
    let (mut world, name) = (crate::world::World::default(), ("default".to_owned(), "p1".to_owned()));
    world.put("pods", &name, claims.to_string().as_bytes()).unwrap();
    assert!(!crate::pressure::is_critical(world.pod(&name).unwrap()));
}
