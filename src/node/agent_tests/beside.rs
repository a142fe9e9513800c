//! Pods beside each other, and containers beside each other in one.

use super::{Bench, LIMIT, node, pod};
use crate::testing::Heard;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

fn event(of: &'static str) -> impl Fn(&Heard) -> Option<String> {
    move |heard| match heard {
        Heard::Event(reason, message) if reason == of => Some(message.clone()),
        _ => None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_in_one_pods_work_ends_nothing_else() {
    let mut bench = Bench::new();
    let master = bench.master().await;
    node(&master);
    let agent = bench.agent(&[&master]);
    *bench.pods.cursed.lock() = Some("bad".to_owned());
    master.put("pods", "default", "bad", pod("bad", json!({})));
    let said = bench.hear(event("InternalError")).await;
    let expected = "The node's agent failed at starting container c and begins again: internal error: ";
    assert!(said.starts_with(expected) && said.contains("cursed"), "{said}");
    master.put("pods", "default", "good", pod("good", json!({})));
    bench.phase("good", "Running").await;
    bench.hear(event("InternalError")).await;
    *bench.pods.cursed.lock() = None;
    bench.phase("bad", "Running").await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_start_one_after_the_others_hook() {
    let mut bench = Bench::new();
    let master = bench.master().await;
    node(&master);
    let agent = bench.agent(&[&master]);
    let pods = Arc::clone(&bench.pods);
    let slow = pods.slow.lock().await;
    let mut wanted = pod("p1", json!({"lifecycle": {"postStart": {"exec": {"command": ["hook"]}}}}));
    let second = json!({"name": "d", "image": "app:1", "imagePullPolicy": "IfNotPresent"});
    wanted["spec"]["containers"].as_array_mut().unwrap().push(second);
    master.put("pods", "default", "p1", wanted);
    bench.hear(event("Started")).await;
    // Long enough for the second one to begin, if it did not wait.
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(pods.runs(), 1, "the second container did not wait for the hook");
    drop(slow);
    let status = bench.phase("p1", "Running").await;
    assert_eq!(status["containerStatuses"][1]["ready"], true, "{status}");
    assert_eq!(pods.runs(), 2);
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_follow_the_pods_labels_and_annotations() {
    let mut bench = Bench::new();
    let master = bench.master().await;
    node(&master);
    let agent = bench.agent(&[&master]);
    let put = |tier: &str| {
        let mut wanted = pod("p1", json!({"volumeMounts": [{"name": "about", "mountPath": "/about"}]}));
        wanted["metadata"]["labels"] = json!({ "tier": tier });
        wanted["metadata"]["annotations"] = json!({ "note": tier });
        let item = |part: &str| json!({"path": part, "fieldRef": {"fieldPath": format!("metadata.{part}")}});
        let items = json!([item("labels"), item("annotations")]);
        wanted["spec"]["volumes"] = json!([{"name": "about", "downwardAPI": {"items": items}}]);
        master.put("pods", "default", "p1", wanted);
    };
    put("web");
    bench.phase("p1", "Running").await;
    let dir = raftsman_runtime::border::Pods::pod_dir(&*bench.pods, "p1").join("volumes/about");
    let read = |file: &str| std::fs::read_to_string(dir.join(file)).unwrap();
    assert_eq!((read("labels"), read("annotations")), ("tier=\"web\"".to_owned(), "note=\"web\"".to_owned()));
    put("data");
    let follow = async {
        while (read("labels"), read("annotations")) != ("tier=\"data\"".to_owned(), "note=\"data\"".to_owned()) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LIMIT, follow).await.expect("the files stay as they were");
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_second_pod_with_a_port_of_the_machine_is_rejected() {
    let mut bench = Bench::new();
    let master = bench.master().await;
    node(&master);
    let agent = bench.agent(&[&master]);
    let wanted = |uid: &str| pod(uid, json!({"ports": [{"containerPort": 80, "hostPort": 8080}]}));
    master.put("pods", "default", "p1", wanted("p1"));
    bench.phase("p1", "Running").await;
    master.put("pods", "default", "p2", wanted("p2"));
    let status = bench.phase("p2", "Failed").await;
    let why = "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports";
    assert_eq!(
        (&status["reason"], &status["message"]),
        (&json!("NodePorts"), &json!(format!("Pod was rejected: {why}")))
    );
    agent.stop().await;
    // What runs is not judged again, whatever it would be said to today.
    let agent = bench.agent(&[&master]);
    master.delete("pods", "default", "p2", true);
    master.delete("pods", "default", "p1", true);
    let gone = async {
        while !bench.pods.pods.lock().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LIMIT, gone).await.unwrap();
    master.put("pods", "default", "p3", wanted("p3"));
    bench.phase("p3", "Running").await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_pod_wakes_no_other() {
    let mut bench = Bench::new();
    let master = bench.master().await;
    node(&master);
    let agent = bench.agent(&[&master]);
    let wanted = |uid: &str| -> Value { pod(uid, json!({"envFrom": [{"configMapRef": {"name": uid}}]})) };
    let map = |name: &str| master.put("configmaps", "default", name, json!({"metadata": {"name": name}, "data": {}}));
    map("p1");
    master.put("pods", "default", "p1", wanted("p1"));
    bench.phase("p1", "Running").await;
    let settled = async {
        loop {
            bench.pods.looks.lock().clear();
            tokio::time::sleep(Duration::from_millis(200)).await;
            if bench.pods.looks.lock().is_empty() {
                return;
            }
        }
    };
    tokio::time::timeout(LIMIT, settled).await.expect("a pod that runs is left alone");
    map("p2");
    master.put("pods", "default", "p2", wanted("p2"));
    bench.phase("p2", "Running").await;
    let looks = bench.pods.looks.lock().clone();
    assert!(looks.iter().all(|uid| uid == "p2"), "{looks:?}");
    map("p1");
    let woken = async {
        while !bench.pods.looks.lock().contains(&"p1".to_owned()) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LIMIT, woken).await.expect("its own ConfigMap concerns it");
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_network_hears_of_the_service_that_changed_and_of_no_other() {
    let bench = Bench::new();
    let master = bench.master().await;
    node(&master);
    let service = |number: usize| {
        let (name, spec) =
            (format!("s{number}"), json!({"clusterIP": format!("10.96.1.{number}"), "ports": [{"port": 80}]}));
        master.put(
            "services",
            "default",
            &name,
            json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec}),
        );
    };
    (1..=20).for_each(service);
    let agent = bench.agent(&[&master]);
    let known = async |count: usize| {
        while bench.network.services.lock().len() != count {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        std::mem::take(&mut *bench.network.services_told.lock())
    };
    tokio::time::timeout(LIMIT, known(20)).await.expect("all of them");
    service(21);
    assert_eq!(tokio::time::timeout(LIMIT, known(21)).await.expect("one more"), [1]);
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_is_a_volume() {
    let mut bench = Bench::new();
    let master = bench.master().await;
    node(&master);
    let agent = bench.agent(&[&master]);
    let put = |uid: &str, reference: &str| {
        let mut wanted = pod(uid, json!({"volumeMounts": [{"name": "files", "mountPath": "/files"}]}));
        wanted["spec"]["volumes"] = json!([{"name": "files", "image": {"reference": reference}}]);
        master.put("pods", "default", uid, wanted);
    };
    put("p1", "data:1");
    bench.phase("p1", "Running").await;
    let mount = bench.pods.specs.lock()[0].mounts[0].clone();
    let raftsman_runtime::border::MountSource::Bind(source) = mount.source else { panic!("{mount:?}") };
    assert_eq!(
        (std::fs::read_to_string(source.join("id")).unwrap().as_str(), mount.read_only),
        ("sha256:data:1", true)
    );
    put("p2", "absent:1");
    let said = bench.hear(event("FailedMount")).await;
    assert_eq!(said, "MountVolume.SetUp failed for volume \"files\" : absent:1: not found");
    agent.stop().await;
}
