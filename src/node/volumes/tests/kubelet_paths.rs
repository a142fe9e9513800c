//! The paths at which a kubelet would keep a pod's volumes.

use super::access::{binding, put};
use super::volumes::{downward_info, host, pod, unfenced};
use crate::credentials::IssuedCredentials;
use crate::{exposed_volumes, set_up};
use parking_lot::RwLock;
use serde_json::json;
use std::fs;

#[test]
fn volumes_are_exposed_and_removing_the_paths_deletes_no_data() {
    let root = tempfile::tempdir().unwrap();
    let cache = RwLock::default();
    put(&cache, "persistentvolumeclaims", &binding()["claim"]);
    put(&cache, "persistentvolumes", &binding()["volume"]);
    put(&cache, "configmaps", &json!({"metadata": {"name": "map", "namespace": "ns"}, "data": {"file": "settings"}}));

    let pod = pod(json!([
        {"name": "d", "persistentVolumeClaim": {"claimName": "p-d"}},
        {"name": "scratch", "emptyDir": {}},
        {"name": "config", "configMap": {"name": "map"}},
        {"name": "host", "hostPath": {"path": root.path()}},
    ]));

    let host = host(root.path());
    let tokens = IssuedCredentials::default();
    let paths =
        set_up(&pod, &downward_info(), &root.path().join("pods/u"), &host, &cache, &tokens, &unfenced()).unwrap();
    fs::write(paths["d"].join("file"), "claimed").unwrap();
    fs::write(paths["scratch"].join("file"), "temporary").unwrap();

    let exposed = exposed_volumes(&pod, &paths, &cache.read());
    // Twice, as after a restart of the agent.
    host.kubelet_paths.expose("u", &exposed).unwrap();
    host.kubelet_paths.expose("u", &exposed).unwrap();

    let pods = root.path().join("kubelet/pods");
    let foreign = pods.join("other/volumes/kubernetes.io~empty-dir/x");
    fs::create_dir_all(&foreign).unwrap();

    let listed = host.kubelet_paths.exposed_pods();
    let read = |path: &str| fs::read_to_string(pods.join(format!("u/volumes/kubernetes.io~{path}/file"))).ok();
    let contents = ["csi/pv/mount", "empty-dir/scratch", "configmap/config"].map(read);

    host.kubelet_paths.unexpose("u").unwrap();

    assert_eq!(listed, ["u"]);
    assert_eq!(contents.map(Option::unwrap), ["claimed", "temporary", "settings"]);
    assert_eq!(exposed.len(), 3);
    assert!(!pods.join("u").exists() && foreign.exists());
    assert!(["d", "scratch", "config"].iter().all(|name| paths[*name].join("file").exists()));
}

#[test]
fn pod_without_volumes_has_a_directory_until_it_is_removed() {
    let root = tempfile::tempdir().unwrap();
    let host = host(root.path());
    let pod_dir = root.path().join("kubelet/pods/u");
    host.kubelet_paths.expose("u", &[]).unwrap();
    assert!(pod_dir.is_dir());
    assert_eq!(host.kubelet_paths.exposed_pods(), ["u"]);

    host.kubelet_paths.unexpose("u").unwrap();
    assert!(!pod_dir.exists());
}

#[test]
fn directory_that_cannot_be_created_does_not_block_removal() {
    let root = tempfile::tempdir().unwrap();
    let host = host(root.path());
    fs::write(root.path().join("kubelet"), "not a directory").unwrap();
    assert!(host.kubelet_paths.expose("u", &[]).is_err());
    host.kubelet_paths.unexpose("u").unwrap();
}

/// Under systemd, `/` is shared, so each mount in the kubelet directory has a hidden copy below it.
#[test]
fn mount_inside_a_volume_survives_and_does_not_block_removal() {
    let root = tempfile::tempdir().unwrap();
    let host = host(root.path());
    let volume = root.path().join("volume");
    for dir in [root.path(), host.kubelet.root()] {
        fs::create_dir_all(dir).unwrap();
        raftsman_runtime::share_mounts(dir).unwrap();
    }
    fs::create_dir_all(volume.join("inner")).unwrap();

    let pod = pod(json!([{"name": "v", "emptyDir": {}}]));
    let paths = [("v".to_owned(), volume.clone())].into();
    host.kubelet_paths.expose("u", &exposed_volumes(&pod, &paths, &Default::default())).unwrap();
    raftsman_sys::mount_tmpfs(&volume.join("inner"), "size=4k").unwrap();

    let removed = host.kubelet_paths.unexpose("u");
    let left = raftsman_sys::mounts_below(host.kubelet.root()).unwrap();
    let survived = raftsman_sys::is_mount_point(&volume.join("inner"));
    raftsman_sys::unmount_below(&[root.path()]).unwrap();

    assert!(removed.is_ok() && left.is_empty() && survived, "{removed:?} {left:?} {survived}");
}
