//! Tests for volume access checks. The node performs them itself, because a pod may bypass the scheduler.

use super::volumes::{Mounted, downward_info, host, pod, unfenced};
use crate::credentials::IssuedCredentials;
use crate::{resolve_mounts, set_up};
use nix::sys::statvfs::{FsFlags, statvfs};
use parking_lot::RwLock;
use raftsman_api::orphans::{HOLDS_ANNOTATION, REMOVE_PODS_ANNOTATION};
use raftsman_api::volumes::{DIRECTORY_CREATED, LOCAL_PATH};
use raftsman_apimachinery::value::set;
use raftsman_node_objects::cache::ObjectCache;
use serde_json::{Value, json};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

pub(super) fn put(cache: &RwLock<ObjectCache>, resource: &str, object: &Value) {
    let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
    cache.write().put(resource, &(text("namespace"), text("name")), object.to_string().as_bytes()).unwrap();
}

/// Claim `ns/p-d` and its local-path volume, under the keys `claim` and `volume`.
pub(super) fn binding() -> Value {
    json!({
        "claim": {"metadata": {"name": "p-d", "namespace": "ns", "uid": "c"}, "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}},
        "volume": {"metadata": {"name": "pv", "uid": "v"}, "spec": {
            "claimRef": {"namespace": "ns", "name": "p-d", "uid": "c"},
            "csi": {"driver": LOCAL_PATH, "volumeHandle": "pv", "volumeAttributes": {"node": "n1"}},
        }},
    })
}

pub(super) fn named_claim() -> Value {
    json!([{"name": "d", "persistentVolumeClaim": {"claimName": "p-d"}}])
}

/// Sets up the volumes of pod `ns/p` with this UID on node `n1`.
fn mount(root: &std::path::Path, binding: &Value, volumes: Value, uid: &str) -> Result<(), String> {
    let cache = RwLock::default();
    put(&cache, "persistentvolumeclaims", &binding["claim"]);
    put(&cache, "persistentvolumes", &binding["volume"]);
    put(&cache, "nodes", &json!({"metadata": {"name": "n1", "labels": {"host": "n1"}}}));
    let mut pod = pod(volumes);
    Arc::make_mut(&mut pod).metadata.uid = Some(uid.to_owned());
    Arc::make_mut(&mut pod).spec.as_mut().unwrap().node_name = Some("n1".to_owned());
    let pod_dir = root.join("pods").join(uid);
    set_up(&pod, &downward_info(), &pod_dir, &host(root), &cache, &IssuedCredentials::default(), &unfenced())
        .map(drop)
        .map_err(|error| error.to_string())
}

#[test]
fn mounts_only_volumes_bound_to_the_claim_and_on_this_node() {
    let dir = tempfile::tempdir().unwrap();
    let elsewhere =
        json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": "host", "operator": "In", "values": ["n2"]}]}]});

    for (path, value, expected) in [
        ("claim.status.phase", json!("Pending"), "is not bound"),
        ("volume.spec.claimRef.uid", json!("another"), "is not bound to claim"),
        ("volume.spec.claimRef", Value::Null, "is not bound to claim"),
        ("volume.spec.nodeAffinity.required", elsewhere, "nodeAffinity"),
        ("volume.spec.volumeMode", json!("Block"), "volume d has volumeMode Block, but is specified in volumeMounts"),
        ("volume.spec.local", json!({"path": dir.path().join("absent"), "fsType": "ext4"}), "is not a directory"),
    ] {
        let mut wrong = binding();
        set(&mut wrong, path, value);
        let error = mount(dir.path(), &wrong, named_claim(), "a").unwrap_err();
        assert!(error.contains(expected), "{path}: {error}");
    }

    assert_eq!(mount(dir.path(), &binding(), named_claim(), "a"), Ok(()));
}

#[test]
fn an_ephemeral_volume_needs_a_claim_that_its_pod_owns() {
    let dir = tempfile::tempdir().unwrap();
    let mut binding = binding();
    let ephemeral = || json!([{"name": "d", "ephemeral": {}}]);
    assert!(mount(dir.path(), &binding, ephemeral(), "a").unwrap_err().contains("pod is not owner"));
    let owner = json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "a", "controller": true}]);
    set(&mut binding, "claim.metadata.ownerReferences", owner);
    assert_eq!(mount(dir.path(), &binding, ephemeral(), "a"), Ok(()));
    assert!(mount(dir.path(), &binding, ephemeral(), "b").unwrap_err().contains("pod is not owner"));
}

#[test]
fn a_read_write_once_pod_volume_has_one_pod_at_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let mut binding = binding();
    set(&mut binding, "volume.spec.accessModes", json!(["ReadWriteOncePod"]));
    // Each call has a new `VolumeHost`, as after an agent restart.
    let try_mount = |uid| mount(dir.path(), &binding, named_claim(), uid);
    assert_eq!(try_mount("first"), Ok(()));
    assert!(try_mount("second").unwrap_err().contains("already in use by another pod"));
    assert_eq!(try_mount("first"), Ok(()));
    std::fs::remove_dir_all(dir.path().join("pods/first/volumes")).unwrap();
    assert_eq!(try_mount("second"), Ok(()));
}

#[test]
fn a_new_sub_path_in_memory_has_the_mode_and_group_that_the_kubelet_gives() {
    let dir = tempfile::tempdir().unwrap();
    let cache = RwLock::default();
    let mut pod = pod(json!([{"name": "v", "emptyDir": {"medium": "Memory"}}]));
    let group = serde_json::from_value(json!({"fsGroup": 123})).unwrap();
    Arc::make_mut(&mut pod).spec.as_mut().unwrap().security_context = Some(group);

    let paths = set_up(
        &pod,
        &downward_info(),
        dir.path(),
        &host(dir.path()),
        &cache,
        &IssuedCredentials::default(),
        &unfenced(),
    )
    .unwrap();
    let _volume = Mounted(paths["v"].clone());

    let container = json!({"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": "new"}]});
    let mounts =
        resolve_mounts(&pod, &serde_json::from_value(container).unwrap(), &paths, dir.path(), |_| None).unwrap();
    let _sub_path = Mounted(mounts[0].source.clone());

    let metadata = std::fs::metadata(&mounts[0].source).unwrap();
    assert_eq!((metadata.gid(), metadata.mode() & 0o7777), (123, 0o3777));
}

#[test]
fn a_local_volume_is_mounted_with_its_options() {
    let dir = tempfile::tempdir().unwrap();
    let mut binding = binding();
    let disk = dir.path().join("disk");
    std::fs::create_dir_all(disk.join("data")).unwrap();
    set(&mut binding, "volume.spec.local", json!({"path": disk}));
    set(&mut binding, "volume.spec.mountOptions", json!(["ro,noexec", "nosuid", "discard"]));

    let mount_point = Mounted(dir.path().join("pods/a/remote/d"));
    for _ in 0..2 {
        assert_eq!(mount(dir.path(), &binding, named_claim(), "a"), Ok(()));
    }

    assert!(mount_point.0.join("data").exists());
    let expected = FsFlags::ST_RDONLY | FsFlags::ST_NOEXEC | FsFlags::ST_NOSUID;
    assert!(statvfs(&mount_point.0).unwrap().flags().contains(expected));
    std::fs::write(disk.join("file"), "the host's own mount is unchanged").unwrap();
}

#[test]
fn pods_share_the_file_system_of_a_local_block_device() {
    let dir = tempfile::tempdir().unwrap();
    let mut binding = binding();

    let image = dir.path().join("image");
    std::fs::File::create(&image).unwrap().set_len(8 << 20).unwrap();
    let losetup = || std::process::Command::new("losetup");
    let attached = losetup().args(["--find", "--show"]).arg(&image).output().unwrap();
    assert!(attached.status.success(), "{attached:?}");
    let device = String::from_utf8(attached.stdout).unwrap().trim().to_owned();

    set(&mut binding, "volume.spec.local", json!({"path": device}));
    set(&mut binding, "volume.spec.mountOptions", json!(["noexec,nofail", "errors=remount-ro"]));
    let [first, second] = ["a", "b"].map(|uid| Mounted(dir.path().join("pods").join(uid).join("remote/d")));
    let results = ["a", "a", "b"].map(|uid| mount(dir.path(), &binding, named_claim(), uid));
    // A mounted device is detached after its last unmount.
    assert!(losetup().args(["--detach", &device]).status().unwrap().success());

    assert_eq!(results, [Ok(()), Ok(()), Ok(())]);
    std::fs::write(first.0.join("file"), "shared").unwrap();
    assert_eq!(std::fs::read_to_string(second.0.join("file")).unwrap(), "shared");
    assert!(statvfs(&second.0).unwrap().flags().contains(FsFlags::ST_NOEXEC));
}

#[test]
fn a_lost_directory_is_created_again_only_after_the_loss_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let mut recorded = binding();
    set(&mut recorded, "volume.metadata.annotations", json!({DIRECTORY_CREATED: "true"}));

    let error = mount(dir.path(), &recorded, named_claim(), "a").unwrap_err();
    assert!(error.ends_with("kubectl annotate pv pv raftsman.io/directory-created-"), "{error}");
    assert!(!host(dir.path()).local_path_dir.join("pv").exists());

    assert_eq!(mount(dir.path(), &binding(), named_claim(), "a"), Ok(()));
    assert_eq!(mount(dir.path(), &recorded, named_claim(), "a"), Ok(()));
}

#[test]
fn a_directory_that_disappears_under_its_pod_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let volume_dir = dir.path().join("pv");
    let directories = crate::Directories::default();
    directories.mounted.lock().insert(("a".to_owned(), volume_dir.clone()));

    std::fs::create_dir(&volume_dir).unwrap();
    directories.check_still_exists("a", &volume_dir).unwrap();
    directories.check_still_exists("a", &dir.path().join("host-path")).unwrap();

    std::fs::remove_dir(&volume_dir).unwrap();
    assert!(directories.check_still_exists("a", &volume_dir).is_err());
    assert!(directories.lost.lock().contains("pv"));
}

#[test]
fn an_emptied_directory_is_refused_unless_its_pod_emptied_it_or_the_loss_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let host = host(dir.path());
    let volume_dir = host.local_path_dir.join("pv");
    let mut recorded = binding();
    set(&mut recorded, "volume.metadata.annotations", json!({DIRECTORY_CREATED: "true"}));
    let start_pod = |binding: &Value| mount(dir.path(), binding, named_claim(), "a");
    let fill_and_empty = || {
        std::fs::create_dir_all(volume_dir.join("table")).unwrap();
        assert_eq!(start_pod(&recorded), Ok(()));
        std::fs::remove_dir(volume_dir.join("table")).unwrap();
    };

    fill_and_empty();
    assert!(start_pod(&recorded).unwrap_err().contains("held files and is empty now"));
    assert_eq!(start_pod(&binding()), Ok(()));
    assert_eq!(start_pod(&recorded), Ok(()));

    fill_and_empty();
    host.directories.mounted.lock().insert(("ended".to_owned(), volume_dir.clone()));
    assert!(!host.update_markers(&RwLock::default()));
    assert_eq!(start_pod(&recorded), Ok(()));
}

#[test]
fn no_pod_starts_on_a_read_write_once_claim_that_an_orphan_holds() {
    let dir = tempfile::tempdir().unwrap();
    let pod_dir = |name: &str| dir.path().join("pods").join(name);
    let create_sandbox = |name: &str| {
        for file in ["resolv.conf", "pod.json"] {
            std::fs::write(pod_dir(name).join(file), "").unwrap();
        }
    };

    let cache = RwLock::default();
    let mut binding = binding();
    put(&cache, "persistentvolumeclaims", &binding["claim"]);
    put(&cache, "persistentvolumes", &binding["volume"]);

    // Each call has a new `VolumeHost`, as after an agent restart.
    let finished = RwLock::new(Vec::<String>::new());
    let start = |name: &str| {
        put(&cache, "pods", &json!({"metadata": {"namespace": "ns", "name": name, "uid": name}}));
        let credentials = IssuedCredentials::default();
        let host = host(dir.path());
        host.directories.finished_pods.lock().extend(finished.read().iter().cloned());
        let result =
            set_up(&pod(named_claim()), &downward_info(), &pod_dir(name), &host, &cache, &credentials, &unfenced());
        result.map(drop).map_err(|error| error.to_string())
    };

    assert_eq!(start("orphan"), Ok(()));
    assert_eq!(start("sibling"), Ok(()), "pods that the API knows share the claim");
    create_sandbox("orphan");

    let orphan = ("ns".to_owned(), "orphan".to_owned());
    cache.write().freshness.orphaned_pods.insert(orphan.clone());
    assert!(start("new").unwrap_err().contains("the orphaned pod ns/orphan still uses it"));
    assert_eq!([start("orphan"), start("sibling")], [Ok(()), Ok(())], "pods that use it can restart");

    finished.write().push("orphan".to_owned());
    assert_eq!(start("successor"), Ok(()), "an orphan that has finished holds nothing");
    finished.write().clear();

    set(&mut binding, "claim.spec.accessModes", json!(["ReadWriteOnce", "ReadOnlyMany"]));
    put(&cache, "persistentvolumeclaims", &binding["claim"]);
    assert!(start("new").unwrap_err().contains("the orphaned pod ns/orphan still uses it"));

    set(&mut binding, "claim.spec.accessModes", json!(["ReadWriteMany"]));
    put(&cache, "persistentvolumeclaims", &binding["claim"]);
    assert_eq!(start("shared"), Ok(()));
    set(&mut binding, "claim.spec.accessModes", json!(["ReadWriteOnce"]));
    put(&cache, "persistentvolumeclaims", &binding["claim"]);

    // The orphan is in its grace period.
    cache.write().freshness.orphaned_pods.clear();
    cache.write().delete("pods", &orphan);
    assert!(start("new").unwrap_err().contains("waiting for the removed pod with UID orphan"));

    std::fs::remove_file(pod_dir("orphan").join("pod.json")).unwrap();
    assert_eq!(start("other"), Ok(()), "a sandbox whose creation was interrupted holds nothing");

    std::fs::remove_dir_all(pod_dir("orphan")).unwrap();
    assert_eq!(start("new"), Ok(()));
}

#[test]
fn no_pod_starts_on_a_network_volume_that_an_orphan_may_hold_on_another_node() {
    let dir = tempfile::tempdir().unwrap();
    let host = host(dir.path());
    let claim = serde_json::from_value(binding()["claim"].take()).unwrap();
    let volume = |source: Value| serde_json::from_value(json!({"metadata": {"name": "pv"}, "spec": source})).unwrap();
    let network = volume(json!({"csi": {"driver": "disk.example.com", "volumeHandle": "1"}}));
    let other = volume(json!({"csi": {"driver": "disk.example.com", "volumeHandle": "2"}}));
    let local = volume(binding()["volume"]["spec"].take());

    let first = RwLock::<ObjectCache>::default();
    let first_pods = dir.path().join("n1");
    put(&first, "pods", &json!({"metadata": {"namespace": "ns", "name": "orphan", "uid": "u"}}));
    crate::holds::acquire(&host, &first_pods.join("u"), (&claim, &network), &first).unwrap();

    let second = RwLock::<ObjectCache>::default();
    let report = || {
        let holds = host.find_holds(&first, "n1", &first_pods).unwrap().unwrap();
        let annotations = json!({HOLDS_ANNOTATION: holds.annotation()});
        put(&second, "nodes", &json!({"metadata": {"name": "n1", "annotations": annotations}}));
    };
    let start = |volume| {
        let pods = tempfile::tempdir().unwrap();
        let result = crate::holds::acquire(&host, &pods.path().join("new"), (&claim, volume), &second);
        result.map_err(|error| error.to_string())
    };

    first.write().freshness.epoch = Some(0);
    report();
    assert_eq!(start(&network), Ok(()), "a pod that the API knows is left to attachment and fencing");

    // A restore, which n2 learns of first.
    second.write().freshness.last_epoch = 7;
    assert!(start(&network).unwrap_err().contains("node n1 has not reported"));
    assert_eq!(start(&local), Ok(()));

    let taint = |ready: &str| {
        let metadata = json!({"name": "n1", "annotations": {HOLDS_ANNOTATION: r#"{"epoch": 0}"#}});
        let spec = json!({"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]});
        let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
        put(&second, "nodes", &json!({"metadata": metadata, "spec": spec, "status": status}));
    };
    taint("Unknown");
    assert_eq!(start(&network), Ok(()));
    taint("True");
    let command = "`kubectl taint node n1 node.kubernetes.io/out-of-service=:NoExecute`";
    assert!(start(&network).unwrap_err().contains(command), "the node runs, whatever its taint says");

    let orphan = ("ns".to_owned(), "orphan".to_owned());
    first.write().freshness.epoch = Some(7);
    first.write().freshness.orphaned_pods.insert(orphan.clone());
    report();
    assert!(start(&network).unwrap_err().contains("still uses it on node n1"));
    assert_eq!(start(&other), Ok(()));

    // The orphan is in its grace period.
    first.write().freshness.orphaned_pods.clear();
    first.write().delete("pods", &orphan);
    put(&first, "nodes", &json!({"metadata": {"name": "n1", "annotations": {REMOVE_PODS_ANNOTATION: "u"}}}));
    report();
    assert!(start(&network).unwrap_err().contains("still uses it on node n1"));

    // A later order has dropped it, and only the node's last report names it.
    host.directories.pods_with_worker.lock().insert("u".to_owned());
    let last_report = host.find_holds(&first, "n1", &first_pods).unwrap().unwrap().annotation();
    put(&first, "nodes", &json!({"metadata": {"name": "n1", "annotations": {HOLDS_ANNOTATION: last_report}}}));
    report();
    assert!(start(&network).unwrap_err().contains("still uses it on node n1"));

    std::fs::remove_dir_all(first_pods.join("u")).unwrap();
    report();
    assert_eq!(start(&network), Ok(()));
}
