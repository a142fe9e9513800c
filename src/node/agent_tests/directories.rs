//! Local-path directories, through the whole agent.

use super::{Bench, node};
use crate::testing::Heard;
use raftsman_api::orphans::{Orphans, REPORT};
use raftsman_api::volumes::{DELETE_ORDER, DELETES_ON_ORDER, LOCAL_PATH};
use serde_json::json;

/// Waits until the node reports this many orphaned directories.
async fn hear_orphans(bench: &mut Bench, count: usize) {
    let reports = |heard: &Heard| {
        let Heard::Node(node) = heard else { return None };
        let annotations = &node["metadata"]["annotations"];
        assert_eq!(annotations[DELETES_ON_ORDER], "true");
        (Orphans::parse(Some(annotations[REPORT].as_str()?)).directories.len() == count).then_some(())
    };
    bench.hear(reports).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_outlives_its_volume_and_goes_on_order() {
    let mut bench = Bench::new();
    let directory = bench.dir.path().join("node/local-path/pv");
    std::fs::create_dir_all(&directory).unwrap();
    let master = bench.master().await;
    node(&master);
    let mut volume = json!({"metadata": {"name": "pv", "uid": "v"}, "status": {"phase": "Bound"}, "spec": {
        "persistentVolumeReclaimPolicy": "Delete", "claimRef": {"uid": "c"},
        "csi": {"driver": LOCAL_PATH, "volumeHandle": "pv", "volumeAttributes": {"node": "n1"}},
    }});
    master.put("persistentvolumes", "", "pv", volume.clone());
    let agent = bench.agent(&[&master]);
    hear_orphans(&mut bench, 0).await;
    master.delete("persistentvolumes", "", "pv", true);
    hear_orphans(&mut bench, 1).await;
    assert!(directory.exists());
    volume["status"]["phase"] = json!("Released");
    volume["metadata"]["annotations"] = json!({DELETE_ORDER: "1/c"});
    master.put("persistentvolumes", "", "pv", volume);
    hear_orphans(&mut bench, 0).await;
    assert!(!directory.exists());
    agent.stop().await;
}
