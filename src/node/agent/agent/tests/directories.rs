//! Directories that outlive pods, through the whole agent.

use crate::agent::tests::{Fixture, pod, put_nodes};
use crate::testing::Received;
use raftsman_api::orphans::{Orphans, REPORT_ANNOTATION};
use raftsman_api::volumes::{DELETE_ORDER, DELETES_ON_ORDER, LOCAL_PATH};
use serde_json::json;
use std::sync::Arc;

/// Waits until the node reports this many orphaned directories.
async fn wait_for_orphans(fixture: &mut Fixture, count: usize) {
    let reports = |received: &Received| {
        let Received::Node(node) = received else { return None };
        let annotations = &node["metadata"]["annotations"];
        assert_eq!(annotations[DELETES_ON_ORDER], "true");
        (Orphans::parse(Some(annotations[REPORT_ANNOTATION].as_str()?)).directories.len() == count).then_some(())
    };
    fixture.wait_for(reports).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_outlives_its_volume_until_deletion_is_ordered() {
    let mut fixture = Fixture::new();
    let directory = fixture.dir.path().join("node/local-path/pv");
    std::fs::create_dir_all(&directory).unwrap();

    let master = fixture.start_master().await;
    put_nodes(&master);
    let mut volume = json!({"metadata": {"name": "pv", "uid": "v"}, "status": {"phase": "Bound"}, "spec": {
        "persistentVolumeReclaimPolicy": "Delete", "claimRef": {"uid": "c"},
        "csi": {"driver": LOCAL_PATH, "volumeHandle": "pv", "volumeAttributes": {"node": "n1"}},
    }});
    master.put("persistentvolumes", "", "pv", volume.clone());

    let agent = fixture.start_agent(&[&master]);
    wait_for_orphans(&mut fixture, 0).await;

    master.delete("persistentvolumes", "", "pv", true);
    wait_for_orphans(&mut fixture, 1).await;
    assert!(directory.exists());

    volume["status"]["phase"] = json!("Released");
    volume["metadata"]["annotations"] = json!({DELETE_ORDER: "1/c"});
    master.put("persistentvolumes", "", "pv", volume);
    wait_for_orphans(&mut fixture, 0).await;
    assert!(!directory.exists());

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_gets_its_directory_only_after_the_previous_pod_of_its_name_has_stopped() {
    let mut fixture = Fixture::new();
    let directory = fixture.dir.path().join("data");
    let database = |uid: &str| {
        let mut database = pod(uid, json!({"volumeMounts": [{"name": "d", "mountPath": "/d"}]}));
        database["metadata"]["name"] = json!("db-0");
        database["spec"]["volumes"] =
            json!([{"name": "d", "hostPath": {"path": directory, "type": "DirectoryOrCreate"}}]);
        database
    };

    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);
    master.put("pods", "default", "db-0", database("running"));
    fixture.wait_for_phase("running", "Running").await;

    let runtime = Arc::clone(&fixture.pods);
    let stop_gate = runtime.stop_gate.lock().await;
    master.put("pods", "default", "db-0", database("restored"));
    let is_waiting = |received: &Received| {
        let Received::Event(_, message) = received else { return None };
        message.contains("waiting for the previous pod default/db-0").then_some(())
    };
    fixture.wait_for(is_waiting).await;
    assert_eq!(runtime.start_count(), 1);

    drop(stop_gate);
    fixture.wait_for_phase("restored", "Running").await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_with_a_damaged_record_is_removed_only_once_the_api_has_deleted_it() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);
    bench.pods.damaged.lock().extend(["unknown", "wanted"].map(str::to_owned));
    master.put("pods", "default", "wanted", pod("wanted", json!({})));
    let agent = bench.start_agent(&[&master]);

    let pods = Arc::clone(&bench.pods);
    let remain = async |expected: &[&str]| {
        while *pods.damaged.lock() != expected {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(super::TEST_TIMEOUT, remain(&["wanted"])).await.unwrap();

    master.put("pods", "default", "wanted", super::deleting(pod("wanted", json!({}))));
    bench.wait_for(|received| matches!(received, Received::Gone(uid) if uid == "wanted").then_some(())).await;
    assert!(pods.damaged.lock().is_empty());

    agent.stop().await;
}
