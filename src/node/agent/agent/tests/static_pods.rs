//! Agent tests for static pods and their mirror pods.

use crate::agent::tests::{Fixture, TEST_TIMEOUT, deleting, pod, put_nodes};
use crate::testing::{FakeMaster, Received};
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

fn mirror(received: &Received) -> Option<Option<Value>> {
    match received {
        Received::Mirror(name, json) if name == "own-n1" => Some(json.clone()),
        _ => None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn static_pod_runs_without_masters_and_has_mirror_pod() {
    let mut bench = Fixture::new();
    let directory = bench.dir.path().join("manifests");
    std::fs::create_dir(&directory).unwrap();
    let file = directory.join("own.json");
    std::fs::write(&file, manifest("app:1")).unwrap();

    // The first run with a master lets the node learn its pod network.
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);
    let mirror_pod = bench.wait_for(mirror).await.expect("a mirror");
    assert_eq!(mirror_pod["metadata"]["annotations"][MIRROR], mirror_pod["metadata"]["annotations"][HASH]);
    assert_eq!(mirror_pod["metadata"].get("uid"), None, "the API server assigns the mirror pod's UID");

    let with_uid = |mut pod: Value, uid: &str| {
        pod["metadata"]["uid"] = json!(uid);
        pod
    };
    master.put("pods", "default", "own-n1", with_uid(mirror_pod.clone(), "m1"));
    // Status is reported under the mirror pod's UID.
    bench.wait_for_phase("m1", "Running").await;

    agent.stop().await;
    master.kill();
    bench.pods.pods.lock().clear();
    let agent = bench.start_agent(&[]);

    let runs = async {
        while bench.pods.start_count() < 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, runs).await.expect("the static pod should run without masters");
    agent.stop().await;

    let master = bench.start_master().await;
    let agent = bench.start_agent(&[&master]);

    // Deleting the mirror pod does not stop the static pod; the mirror pod is recreated.
    let mut deleted = with_uid(mirror_pod, "m1");
    deleted["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    master.put("pods", "default", "own-n1", deleted);
    assert!(bench.wait_for(mirror).await.is_some());
    assert_eq!(bench.pods.pods.lock().len(), 1);

    // A changed manifest is a new pod, which starts after the old one is gone.
    std::fs::write(&file, manifest("app:2")).unwrap();
    let replaced = async {
        while bench.pods.specs.lock().last().is_none_or(|spec| spec.image != "app:2") {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, replaced).await.expect("the new manifest runs");
    assert_eq!(bench.pods.pods.lock().len(), 1, "the old and new pods must not overlap");

    std::fs::remove_file(&file).unwrap();
    while bench.wait_for(mirror).await.is_some() {}
    assert!(bench.pods.pods.lock().is_empty(), "the mirror pod was deleted before its static pod");

    agent.stop().await;
}

fn write_manifest(bench: &Fixture) {
    let directory = bench.dir.path().join("manifests");
    std::fs::create_dir(&directory).unwrap();
    std::fs::write(directory.join("own.json"), manifest("app:1")).unwrap();
}

/// Creates the next mirror that the node asks for, and waits until the node reports it as running.
async fn create_mirror(bench: &mut Fixture, master: &FakeMaster, uid: &str) -> Value {
    let mut created = bench.wait_for(|received| mirror(received).flatten()).await;
    created["metadata"]["uid"] = json!(uid);
    master.put("pods", "default", "own-n1", created.clone());
    bench.wait_for_phase(uid, "Running").await;
    created
}

#[tokio::test(flavor = "multi_thread")]
async fn an_api_pod_with_the_name_of_a_static_pod_is_rejected() {
    let mut bench = Fixture::new();
    write_manifest(&bench);
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);
    create_mirror(&mut bench, &master, "m1").await;

    let mut tenant = pod("tenant", json!({}));
    tenant["metadata"]["name"] = json!("own-n1");
    master.put("pods", "default", "own-n1", tenant.clone());
    assert_eq!(bench.wait_for_phase("tenant", "Failed").await["reason"], "StaticPodNameConflict");

    master.put("pods", "default", "own-n1", deleting(tenant));
    bench.wait_for(|received| matches!(received, Received::Gone(uid) if uid == "tenant").then_some(())).await;
    master.delete("pods", "default", "own-n1", true);
    create_mirror(&mut bench, &master, "m2").await;
    assert_eq!(bench.pods.start_count(), 1, "only the static pod ran, and it was never restarted");

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_static_pod_runs_again_after_a_shutdown_has_failed_its_mirror() {
    let mut bench = Fixture::new();
    write_manifest(&bench);
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    let mut failed = create_mirror(&mut bench, &master, "m1").await;
    agent.stop().await;

    bench.pods.pods.lock().clear();
    failed["status"] = json!({"phase": "Failed", "reason": "Terminated"});
    master.put("pods", "default", "own-n1", failed);

    let agent = bench.start_agent(&[&master]);
    bench.wait_for(|received| mirror(received).filter(Option::is_none)).await;
    master.delete("pods", "default", "own-n1", true);
    create_mirror(&mut bench, &master, "m2").await;

    agent.stop().await;
}
