//! Interactions between pods, and between the containers of one pod.

use crate::agent::tests::{Fixture, TEST_TIMEOUT, deleting, pod, put_nodes};
use crate::testing::Received;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

fn event(expected_reason: &'static str) -> impl Fn(&Received) -> Option<String> {
    move |received| match received {
        Received::Event(reason, message) if reason == expected_reason => Some(message.clone()),
        _ => None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn panic_in_one_pod_worker_affects_no_other() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);

    *fixture.pods.panic_on_start.lock() = Some("bad".to_owned());
    master.put("pods", "default", "bad", pod("bad", json!({})));
    let message = fixture.wait_for(event("InternalError")).await;
    let expected = "The node agent failed while starting container c and will retry: internal error: ";
    assert!(message.starts_with(expected) && message.contains("cursed"), "{message}");

    master.put("pods", "default", "good", pod("good", json!({})));
    fixture.wait_for_phase("good", "Running").await;
    fixture.wait_for(event("InternalError")).await;

    *fixture.pods.panic_on_start.lock() = None;
    fixture.wait_for_phase("bad", "Running").await;

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn next_container_waits_for_post_start_hook() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);

    let pods = Arc::clone(&fixture.pods);
    let slow = pods.exec_gate.lock().await;
    let mut desired = pod("p1", json!({"lifecycle": {"postStart": {"exec": {"command": ["hook"]}}}}));
    let second = json!({"name": "d", "image": "app:1", "imagePullPolicy": "IfNotPresent"});
    desired["spec"]["containers"].as_array_mut().unwrap().push(second);
    master.put("pods", "default", "p1", desired);

    fixture.wait_for(event("Started")).await;
    // Long enough for the second container to start if it did not wait.
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(pods.start_count(), 1, "the second container did not wait for the hook");

    drop(slow);
    let status = fixture.wait_for_phase("p1", "Running").await;
    assert_eq!(status["containerStatuses"][1]["ready"], true, "{status}");
    assert_eq!(pods.start_count(), 2);

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_is_deleted_while_its_post_start_hook_hangs() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);

    let pods = Arc::clone(&fixture.pods);
    let _hanging = pods.exec_gate.lock().await;
    let desired = pod("p1", json!({"lifecycle": {"postStart": {"exec": {"command": ["hook"]}}}}));
    master.put("pods", "default", "p1", desired.clone());
    fixture.wait_for(event("Started")).await;

    master.put("pods", "default", "p1", deleting(desired));
    fixture.wait_for(|received| matches!(received, Received::Gone(uid) if uid == "p1").then_some(())).await;
    assert!(pods.pods.lock().is_empty());

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_is_evicted_while_its_post_start_hook_hangs() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);

    let mut desired = pod("p1", json!({"volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}]}));
    desired["spec"]["containers"][0]["lifecycle"] = json!({"postStart": {"exec": {"command": ["hook"]}}});
    desired["spec"]["volumes"] = json!([{"name": "scratch", "emptyDir": {"sizeLimit": "16Ki"}}]);
    let dir = raftsman_runtime::interface::Pods::pod_dir(&*fixture.pods, "p1").join("volumes/scratch");
    std::fs::create_dir_all(&dir).unwrap();

    let pods = Arc::clone(&fixture.pods);
    let _hanging = pods.exec_gate.lock().await;
    let agent = fixture.start_agent(&[&master]);
    master.put("pods", "default", "p1", desired);
    fixture.wait_for(event("Started")).await;

    std::fs::write(dir.join("file"), vec![1; 64 << 10]).unwrap();
    let mut status = fixture.wait_for_phase("p1", "Failed").await;
    assert_eq!(status["reason"], "Evicted");
    while !status["containerStatuses"][0]["state"]["terminated"].is_object() {
        status = fixture.wait_for_phase("p1", "Failed").await;
    }

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn downward_api_files_follow_labels_and_annotations() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);

    let put = |tier: &str| {
        let mut desired = pod("p1", json!({"volumeMounts": [{"name": "about", "mountPath": "/about"}]}));
        desired["metadata"]["labels"] = json!({ "tier": tier });
        desired["metadata"]["annotations"] = json!({ "note": tier });
        let item = |field: &str| json!({"path": field, "fieldRef": {"fieldPath": format!("metadata.{field}")}});
        let items = json!([item("labels"), item("annotations")]);
        desired["spec"]["volumes"] = json!([{"name": "about", "downwardAPI": {"items": items}}]);
        master.put("pods", "default", "p1", desired);
    };

    put("web");
    fixture.wait_for_phase("p1", "Running").await;
    let dir = raftsman_runtime::interface::Pods::pod_dir(&*fixture.pods, "p1").join("volumes/about");
    let read = |file: &str| std::fs::read_to_string(dir.join(file)).unwrap();
    assert_eq!((read("labels"), read("annotations")), ("tier=\"web\"".to_owned(), "note=\"web\"".to_owned()));

    put("data");
    let follow = async {
        while (read("labels"), read("annotations")) != ("tier=\"data\"".to_owned(), "note=\"data\"".to_owned()) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, follow).await.expect("the files were not updated");

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_second_pod_with_same_host_port() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);

    let desired = |uid: &str| pod(uid, json!({"ports": [{"containerPort": 80, "hostPort": 8080}]}));
    master.put("pods", "default", "p1", desired("p1"));
    fixture.wait_for_phase("p1", "Running").await;

    master.put("pods", "default", "p2", desired("p2"));
    let status = fixture.wait_for_phase("p2", "Failed").await;
    let reason = "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports";
    assert_eq!(
        (&status["reason"], &status["message"]),
        (&json!("NodePorts"), &json!(format!("Pod was rejected: {reason}")))
    );
    agent.stop().await;

    // A running pod is not admitted again after a restart, whatever the outcome would be now.
    let agent = fixture.start_agent(&[&master]);
    master.delete("pods", "default", "p2", true);
    master.delete("pods", "default", "p1", true);
    let gone = async {
        while !fixture.pods.pods.lock().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, gone).await.unwrap();

    master.put("pods", "default", "p3", desired("p3"));
    fixture.wait_for_phase("p3", "Running").await;

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_pod_wakes_no_other() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);

    let desired = |uid: &str| -> Value { pod(uid, json!({"envFrom": [{"configMapRef": {"name": uid}}]})) };
    let map = |name: &str| master.put("configmaps", "default", name, json!({"metadata": {"name": name}, "data": {}}));

    map("p1");
    master.put("pods", "default", "p1", desired("p1"));
    fixture.wait_for_phase("p1", "Running").await;

    let settled = async {
        loop {
            fixture.pods.polled.lock().clear();
            tokio::time::sleep(Duration::from_millis(200)).await;
            if fixture.pods.polled.lock().is_empty() {
                return;
            }
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, settled).await.expect("a running pod keeps being synced");

    map("p2");
    master.put("pods", "default", "p2", desired("p2"));
    fixture.wait_for_phase("p2", "Running").await;
    let observed = fixture.pods.polled.lock().clone();
    assert!(observed.iter().all(|uid| uid == "p2"), "{observed:?}");

    map("p1");
    let woken = async {
        while !fixture.pods.polled.lock().contains(&"p1".to_owned()) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, woken).await.expect("a change of its own ConfigMap did not wake the pod");

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_only_changed_services_to_the_network() {
    let fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);

    let service = |number: usize| {
        let name = format!("s{number}");
        let spec = json!({"clusterIP": format!("10.96.1.{number}"), "ports": [{"port": 80}]});
        master.put(
            "services",
            "default",
            &name,
            json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec}),
        );
    };
    (1..=20).for_each(service);

    let agent = fixture.start_agent(&[&master]);
    let wait_for_services = async |count: usize| {
        while fixture.network.services.lock().len() != count {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        std::mem::take(&mut *fixture.network.service_update_sizes.lock())
    };
    tokio::time::timeout(TEST_TIMEOUT, wait_for_services(20)).await.expect("the initial full update");

    service(21);
    assert_eq!(tokio::time::timeout(TEST_TIMEOUT, wait_for_services(21)).await.expect("the incremental update"), [1]);

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mounts_image_volume() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);

    let put = |uid: &str, reference: &str| {
        let mut desired = pod(uid, json!({"volumeMounts": [{"name": "files", "mountPath": "/files"}]}));
        desired["spec"]["volumes"] = json!([{"name": "files", "image": {"reference": reference}}]);
        master.put("pods", "default", uid, desired);
    };

    put("p1", "data:1");
    fixture.wait_for_phase("p1", "Running").await;
    let mount = fixture.pods.specs.lock()[0].mounts[0].clone();
    let raftsman_runtime::interface::MountSource::Bind(source) = mount.source else { panic!("{mount:?}") };
    assert_eq!(
        (std::fs::read_to_string(source.join("id")).unwrap().as_str(), mount.read_only),
        ("sha256:data:1", true)
    );

    put("p2", "absent:1");
    let message = fixture.wait_for(event("FailedMount")).await;
    assert_eq!(message, "MountVolume.SetUp failed for volume \"files\" : absent:1: not found");

    agent.stop().await;
}
