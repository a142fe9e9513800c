//! The paths at which a kubelet would keep a pod's volumes.

use super::access::{binding, put};
use super::volumes::{downward_info, host, pod, unfenced};
use crate::tokens::IssuedCredentials;
use crate::volumes::{exposed_volumes, set_up};
use parking_lot::RwLock;
use serde_json::json;
use std::fs;

#[test]
fn volumes_are_exposed_and_removing_the_paths_deletes_no_data() {
    let (root, cache) = (tempfile::tempdir().unwrap(), RwLock::default());
    put(&cache, "persistentvolumeclaims", &binding()["claim"]);
    put(&cache, "persistentvolumes", &binding()["volume"]);
    put(&cache, "configmaps", &json!({"metadata": {"name": "map", "namespace": "ns"}, "data": {"file": "settings"}}));
    let pod = pod(json!([
        {"name": "d", "persistentVolumeClaim": {"claimName": "p-d"}},
        {"name": "scratch", "emptyDir": {}},
        {"name": "config", "configMap": {"name": "map"}},
        {"name": "host", "hostPath": {"path": root.path()}},
    ]));
    let (host, tokens) = (host(root.path()), IssuedCredentials::default());
    let paths =
        set_up(&pod, &downward_info(), &root.path().join("pods/u"), &host, &cache, &tokens, &unfenced()).unwrap();
    fs::write(paths["d"].join("file"), "claimed").unwrap();
    fs::write(paths["scratch"].join("file"), "temporary").unwrap();
    let exposed = exposed_volumes(&pod, &paths, &cache.read());
    // Twice, as after a restart of the agent.
    host.kubelet.expose("u", &exposed).unwrap();
    host.kubelet.expose("u", &exposed).unwrap();
    let pods = root.path().join("kubelet/pods");
    let foreign = pods.join("other/volumes/kubernetes.io~empty-dir/x");
    fs::create_dir_all(&foreign).unwrap();
    host.kubelet.unexpose_orphans(|uid| uid == "u");
    let read = |path: &str| fs::read_to_string(pods.join(format!("u/volumes/kubernetes.io~{path}/file"))).ok();
    let found = ["csi/pv/mount", "empty-dir/scratch", "configmap/config"].map(read);

    host.kubelet.unexpose_orphans(|_| false);
    assert_eq!(found.map(Option::unwrap), ["claimed", "temporary", "settings"]);
    assert_eq!(exposed.len(), 3);
    assert!(!pods.join("u").exists() && foreign.exists());
    assert!(["d", "scratch", "config"].iter().all(|name| paths[*name].join("file").exists()));
}
