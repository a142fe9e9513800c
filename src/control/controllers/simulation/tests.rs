use super::*;
use crate::HeartbeatTable;
use raftsman_api::simulation::{self, RUN_DURATION_ANNOTATION};
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::testing::Cluster;
use serde_json::Value;

fn simulation() -> (SimulationController, Arc<HeartbeatTable>) {
    let heartbeats = Arc::new(HeartbeatTable::default());
    (SimulationController { heartbeats: heartbeats.clone() }, heartbeats)
}

fn pod(name: &str, node: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name, "namespace": "x" },
        "spec": { "nodeName": node, "containers": [{ "name": "c", "image": "i" }] }, "status": { "phase": "Pending" },
    })
}

fn phase(cluster: &Cluster, key: &Key) -> String {
    cluster.json(key).text("status.phase").to_owned()
}

#[test]
fn pods_run_until_they_are_deleted_and_those_of_jobs_for_a_second() {
    let (controller, _) = simulation();
    let mut cluster = Cluster::default();
    cluster.put(simulation::node("s", 0, "true", false));
    cluster.put(simulation::node("i", 1, IDLE, false));
    cluster.put(json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "real" } }));

    let [web, idle, real] =
        [("web", "s"), ("idle", "i"), ("real", "real")].map(|(name, node)| cluster.put(pod(name, node)).key.clone());
    let mut job = pod("job", "s");
    set(
        &mut job,
        "metadata.ownerReferences",
        json!([{ "kind": "Job", "name": "j", "uid": "j", "controller": true, "apiVersion": "batch/v1" }]),
    );
    let job = cluster.put(job).key.clone();
    let mut short = pod("short", "s");
    short["metadata"]["annotations"] = json!({ RUN_DURATION_ANNOTATION: "3s" });
    let short = cluster.put(short).key.clone();

    cluster.settle(&[&controller]);
    assert_eq!(
        [&web, &idle, &real, &job, &short].map(|key| phase(&cluster, key)),
        ["Running", "Pending", "Pending", "Running", "Running"]
    );
    assert!(!cluster.json(&web).has("status.podIP"), "simulated pods get no IP");

    cluster.advance(2);
    cluster.settle(&[&controller]);
    assert_eq!([&web, &job, &short].map(|key| phase(&cluster, key)), ["Running", "Succeeded", "Running"]);

    cluster.advance(2);
    let json = cluster.json(&web);
    cluster.delete(json, None, None);
    cluster.settle(&[&controller]);
    assert_eq!((cluster.view().get(&web).is_some(), phase(&cluster, &short)), (false, "Succeeded".to_owned()));
}

#[test]
fn node_with_heartbeats_is_never_simulated() {
    let (controller, heartbeats) = simulation();
    let mut cluster = Cluster::default();
    let mut node = simulation::node("n", 0, "true", false);
    set(&mut node, "status.conditions", json!([]));
    let node = cluster.put(node).key.clone();
    heartbeats.record("n", cluster.mono);
    let pod = cluster.put(pod("p", "n")).key.clone();

    cluster.settle(&[&controller]);
    assert_eq!((phase(&cluster, &pod), cluster.json(&node).list("status.conditions").len()), ("Pending".to_owned(), 0));

    let (controller, _) = simulation();
    cluster.settle(&[&controller]);
    assert_eq!((phase(&cluster, &pod), cluster.json(&node).list("status.conditions").len()), ("Running".to_owned(), 1));
}
