//! Static pods and their mirrors.

use super::{Bench, LIMIT, deleting, node, pod};
use crate::testing::{FakeMaster, Heard};
use serde_json::{Value, json};
use std::time::Duration;

const HASH: &str = "kubernetes.io/config.hash";
const MIRROR: &str = "kubernetes.io/config.mirror";

fn manifest(image: &str) -> String {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "own"}, "spec": {
        "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "c", "image": image, "imagePullPolicy": "IfNotPresent"}]}})
    .to_string()
}

fn mirror(heard: &Heard) -> Option<Option<Value>> {
    match heard {
        Heard::Mirror(name, json) if name == "own-n1" => Some(json.clone()),
        _ => None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_runs_without_masters_and_is_shown_by_its_mirror() {
    let mut bench = Bench::new();
    let directory = bench.dir.path().join("manifests");
    std::fs::create_dir(&directory).unwrap();
    let file = directory.join("own.json");
    std::fs::write(&file, manifest("app:1")).unwrap();
    // The node's network is known from before.
    let master = bench.master().await;
    node(&master);
    let agent = bench.agent(&[&master]);
    let shown = bench.hear(mirror).await.expect("a mirror");
    assert_eq!(shown["metadata"]["annotations"][MIRROR], shown["metadata"]["annotations"][HASH]);
    assert_eq!(shown["metadata"].get("uid"), None, "the API gives it one of its own");
    let api = |mut pod: Value, uid: &str| {
        pod["metadata"]["uid"] = json!(uid);
        pod
    };
    master.put("pods", "default", "own-n1", api(shown.clone(), "m1"));
    // The masters know it by the mirror's uid.
    bench.phase("m1", "Running").await;
    agent.stop().await;
    master.kill();
    bench.pods.pods.lock().clear();
    let agent = bench.agent(&[]);
    let runs = async {
        while bench.pods.runs() < 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LIMIT, runs).await.expect("it runs without masters");
    agent.stop().await;
    let master = bench.master().await;
    let agent = bench.agent(&[&master]);
    // Whoever deletes the mirror deletes no pod: it is made again.
    let mut deleted = api(shown, "m1");
    deleted["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    master.put("pods", "default", "own-n1", deleted);
    assert!(bench.hear(mirror).await.is_some());
    assert_eq!(bench.pods.pods.lock().len(), 1);
    // Another manifest is another pod, after the old one.
    std::fs::write(&file, manifest("app:2")).unwrap();
    let again = async {
        while bench.pods.specs.lock().last().is_none_or(|spec| spec.image != "app:2") {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LIMIT, again).await.expect("the new manifest runs");
    assert_eq!(bench.pods.pods.lock().len(), 1, "both at once");
    std::fs::remove_file(&file).unwrap();
    while bench.hear(mirror).await.is_some() {}
    assert!(bench.pods.pods.lock().is_empty(), "the mirror went before its pod");
    agent.stop().await;
}

fn write_manifest(bench: &Bench) {
    let directory = bench.dir.path().join("manifests");
    std::fs::create_dir(&directory).unwrap();
    std::fs::write(directory.join("own.json"), manifest("app:1")).unwrap();
}

/// Creates the next mirror that the node asks for, and waits until the node reports it as running.
async fn create_mirror(bench: &mut Bench, master: &FakeMaster, uid: &str) -> Value {
    let mut created = bench.hear(|heard| mirror(heard).flatten()).await;
    created["metadata"]["uid"] = json!(uid);
    master.put("pods", "default", "own-n1", created.clone());
    bench.phase(uid, "Running").await;
    created
}

#[tokio::test(flavor = "multi_thread")]
async fn an_api_pod_with_the_name_of_a_static_pod_is_rejected() {
    let mut bench = Bench::new();
    write_manifest(&bench);
    let master = bench.master().await;
    node(&master);
    let agent = bench.agent(&[&master]);
    create_mirror(&mut bench, &master, "m1").await;
    let mut tenant = pod("tenant", json!({}));
    tenant["metadata"]["name"] = json!("own-n1");
    master.put("pods", "default", "own-n1", tenant.clone());
    assert_eq!(bench.phase("tenant", "Failed").await["reason"], "StaticPodNameConflict");
    master.put("pods", "default", "own-n1", deleting(tenant));
    bench.hear(|heard| matches!(heard, Heard::Gone(uid) if uid == "tenant").then_some(())).await;
    master.delete("pods", "default", "own-n1", true);
    create_mirror(&mut bench, &master, "m2").await;
    assert_eq!(bench.pods.runs(), 1, "only the static pod ran, and it was never restarted");
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_static_pod_runs_again_after_a_shutdown_has_failed_its_mirror() {
    let mut bench = Bench::new();
    write_manifest(&bench);
    let master = bench.master().await;
    node(&master);
    let agent = bench.agent(&[&master]);
    let mut failed = create_mirror(&mut bench, &master, "m1").await;
    agent.stop().await;
    bench.pods.pods.lock().clear();
    failed["status"] = json!({"phase": "Failed", "reason": "Terminated"});
    master.put("pods", "default", "own-n1", failed);
    let agent = bench.agent(&[&master]);
    bench.hear(|heard| mirror(heard).filter(Option::is_none)).await;
    master.delete("pods", "default", "own-n1", true);
    create_mirror(&mut bench, &master, "m2").await;
    agent.stop().await;
}
