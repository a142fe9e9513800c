//! Tests for volumes, using temporary directories.

use crate::credentials::{IssuedCredentials, Token, TokenRequest};
use crate::testing::FakePods;
use crate::{
    Content, EmptyDirLimit, File, PodFencing, Usage, VolumeContext, VolumeHost, atomic_writer, empty_dir_limits,
    refresh, resolve_mounts, set_up, usage,
};
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_node_host::{KubeletDir, pod_volume_dir};
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::DownwardInfo;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::sync::Arc;

pub(crate) fn downward_info() -> DownwardInfo {
    let ip: std::net::IpAddr = "10.0.0.1".parse().unwrap();
    DownwardInfo { host_ips: ip.into(), pod_ips: Vec::new(), memory: 1, allocatable: Default::default() }
}

pub(crate) fn host(dir: &Path) -> Arc<VolumeHost> {
    Arc::new(VolumeHost::new(dir.join("local"), KubeletDir::new(Some(dir.join("kubelet")))))
}

pub(crate) fn unfenced() -> PodFencing {
    PodFencing { pods: Arc::new(FakePods::new()), is_fenced: false, granted_epoch: None }
}

/// Returns the context of volume `name` for the pod directory `dir`.
pub(crate) fn context(dir: &Path, name: &str) -> VolumeContext {
    let dir = pod_volume_dir(dir, name);
    let host = host(&dir);
    let tokens = IssuedCredentials::default();
    VolumeContext { pod: Arc::default(), downward: downward_info(), dir, host, fs_group: None, tokens, fencing: None }
}

pub(crate) fn pod(volumes: Value) -> Arc<Pod> {
    let mounts: Vec<Value> = volumes
        .as_array()
        .unwrap()
        .iter()
        .map(|v| json!({"name": v["name"], "mountPath": format!("/{}", v["name"])}))
        .collect();
    let metadata = json!({"name": "p", "namespace": "ns", "uid": "u", "labels": {"tier": "web"}});
    let spec = json!({"volumes": volumes, "containers": [{"name": "c", "volumeMounts": mounts}]});
    Arc::new(serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap())
}

fn put_config_map(cache: &RwLock<ObjectCache>, data: Value) {
    let json = json!({"metadata": {"name": "map", "namespace": "ns"}, "data": data});
    let name = ("ns".to_owned(), "map".to_owned());
    cache.write().put("configmaps", &name, &serde_json::to_vec(&json).unwrap()).unwrap();
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}

#[test]
fn projects_deduplicated_anchors_of_selected_bundles() {
    let dir = tempfile::tempdir().unwrap();
    let cache = RwLock::<ObjectCache>::default();

    let block = |text: &str| format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
    let bundle = |name: &str, signer: &str, stage: &str, anchors: String| {
        let json =
            json!({"metadata": {"labels": {"stage": stage}}, "spec": {"signerName": signer, "trustBundle": anchors}});
        let resource = raftsman_api::certificates::TRUST_BUNDLES;
        let name = (String::new(), name.to_owned());
        cache.write().put(resource, &name, json.to_string().as_bytes()).unwrap();
    };

    bundle("a", "x.io/a", "live", format!("Ours:\n{}{}", block("BBBB"), block("AAAA")));
    bundle("b", "x.io/a", "live", block("BBBB"));
    bundle("c", "x.io/a", "next", block("CCCC"));
    bundle("d", "x.io/b", "live", block("DDDD"));

    let sources = json!([
        {"clusterTrustBundle": {"signerName": "x.io/a", "labelSelector": {"matchLabels": {"stage": "live"}}, "path": "live"}},
        {"clusterTrustBundle": {"name": "d", "path": "named"}},
        {"clusterTrustBundle": {"signerName": "x.io/a", "optional": true, "path": "unselected"}},
    ]);
    let pod = pod(json!([{"name": "v", "projected": {"sources": sources}}]));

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

    let files = ["live", "named", "unselected"].map(|file| read(&paths["v"].join(file)));
    assert_eq!(files, [block("AAAA") + &block("BBBB"), block("DDDD"), String::new()]);
}

#[test]
fn config_map_volume_updates_atomically() {
    let dir = tempfile::tempdir().unwrap();
    let cache = RwLock::default();
    put_config_map(&cache, json!({"a": "1", "b": "2"}));
    let pod = pod(json!([{"name": "v", "configMap": {"name": "map", "defaultMode": 0o600}}]));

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

    let path = &paths["v"];
    assert_eq!((read(&path.join("a")), read(&path.join("b"))), ("1".to_owned(), "2".to_owned()));
    assert_eq!(fs::metadata(path.join("a")).unwrap().permissions().mode() & 0o777, 0o600);
    let version = fs::read_link(path.join("..data")).unwrap();

    // Unchanged content keeps the version; changed content replaces it entirely.
    refresh(&pod, &downward_info(), dir.path(), &host(dir.path()), &cache, &IssuedCredentials::default()).unwrap();
    assert_eq!(fs::read_link(path.join("..data")).unwrap(), version);

    put_config_map(&cache, json!({"a": "new", "c": "3"}));
    refresh(&pod, &downward_info(), dir.path(), &host(dir.path()), &cache, &IssuedCredentials::default()).unwrap();
    assert_eq!((read(&path.join("a")), read(&path.join("c"))), ("new".to_owned(), "3".to_owned()));
    assert!(fs::symlink_metadata(path.join("b")).is_err());
    assert!(!path.join(version).exists());
}

#[test]
fn items_choose_keys_and_paths() {
    let dir = tempfile::tempdir().unwrap();
    let cache = RwLock::default();
    put_config_map(&cache, json!({"a": "1", "b": "2"}));

    let items = json!([{"key": "a", "path": "deep/er/file", "mode": 0o400}]);
    let good = pod(json!([{"name": "v", "configMap": {"name": "map", "items": items}}]));
    let paths = set_up(
        &good,
        &downward_info(),
        dir.path(),
        &host(dir.path()),
        &cache,
        &IssuedCredentials::default(),
        &unfenced(),
    )
    .unwrap();

    assert_eq!(read(&paths["v"].join("deep/er/file")), "1");
    assert!(!paths["v"].join("b").exists());

    for (items, expected) in [
        (json!([{"key": "none", "path": "x"}]), "non-existent config key: none"),
        (json!([{"key": "a", "path": "../x"}]), "invalid path"),
        (json!([{"key": "a", "path": "/x"}]), "invalid path"),
    ] {
        let bad = pod(json!([{"name": "v", "configMap": {"name": "map", "items": items}}]));
        let error = set_up(
            &bad,
            &downward_info(),
            dir.path(),
            &host(dir.path()),
            &cache,
            &IssuedCredentials::default(),
            &unfenced(),
        )
        .unwrap_err()
        .to_string();
        assert!(
            error.starts_with("MountVolume.SetUp failed for volume \"v\" : ") && error.contains(expected),
            "{error}"
        );
    }
}

#[test]
fn errors_name_missing_or_unsupported_source() {
    let dir = tempfile::tempdir().unwrap();
    let cache = RwLock::default();

    for (volume, expected) in [
        (json!({"name": "v", "configMap": {"name": "none"}}), "configmap \"none\" not found"),
        (json!({"name": "v", "secret": {"secretName": "none"}}), "secret \"none\" not found"),
        (
            json!({"name": "v", "iscsi": {"targetPortal": "s", "iqn": "i", "lun": 1}}),
            "volume type iscsi is not supported",
        ),
        (
            json!({"name": "v", "projected": {"sources": [{"clusterTrustBundle": {"name": "ca", "path": "t"}}]}}),
            "clustertrustbundle \"ca\" not found",
        ),
        (json!({"name": "v", "hostPath": {"path": "/none/such", "type": "Directory"}}), "hostPath type check failed"),
    ] {
        let error = set_up(
            &pod(json!([volume])),
            &downward_info(),
            dir.path(),
            &host(dir.path()),
            &cache,
            &IssuedCredentials::default(),
            &unfenced(),
        )
        .unwrap_err()
        .to_string();
        assert!(error.ends_with(expected) || error.contains(expected), "{error}");
    }

    let optional = pod(json!([{"name": "v", "configMap": {"name": "none", "optional": true}}]));
    assert!(
        set_up(
            &optional,
            &downward_info(),
            dir.path(),
            &host(dir.path()),
            &cache,
            &IssuedCredentials::default(),
            &unfenced()
        )
        .is_ok()
    );
}

#[test]
fn empty_dir_survives_repeated_setup() {
    let dir = tempfile::tempdir().unwrap();
    let cache = RwLock::default();
    let pod = pod(json!([{"name": "v", "emptyDir": {}}, {"name": "d", "downwardAPI": {"items": [
        {"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}}]));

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

    fs::write(paths["v"].join("kept"), "x").unwrap();
    set_up(&pod, &downward_info(), dir.path(), &host(dir.path()), &cache, &IssuedCredentials::default(), &unfenced())
        .unwrap();
    assert_eq!(read(&paths["v"].join("kept")), "x");
    assert_eq!(read(&paths["d"].join("labels")), "tier=\"web\"");
    assert_eq!(fs::metadata(&paths["v"]).unwrap().permissions().mode() & 0o777, 0o777);

    fs::set_permissions(&paths["v"], fs::Permissions::from_mode(0o700)).unwrap();
    set_up(&pod, &downward_info(), dir.path(), &host(dir.path()), &cache, &IssuedCredentials::default(), &unfenced())
        .unwrap();
    assert_eq!(
        fs::metadata(&paths["v"]).unwrap().permissions().mode() & 0o777,
        0o700,
        "the pod's own permissions are kept"
    );
}

/// Unmounts the path on drop.
pub(crate) struct Mounted(pub std::path::PathBuf);

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH);
    }
}

#[test]
fn sub_paths_stay_inside() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("v");
    fs::create_dir(&path).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).unwrap();
    symlink("/etc", path.join("out")).unwrap();

    let paths = [("v".to_owned(), path.clone())].into();
    let mounted = Mounted(dir.path().join("subpaths/c/0"));
    let mount = |expr: &str| {
        let container = json!({"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/m", "subPathExpr": expr, "readOnly": true}]});
        let container = serde_json::from_value(container).unwrap();
        resolve_mounts(&Pod::default(), &container, &paths, dir.path(), |name| (name == "N").then(|| "sub".to_owned()))
    };

    let good = mount("$(N)/deep").unwrap();
    assert_eq!(good[0].source, mounted.0);
    assert!(good[0].read_only && good[0].source.is_dir());
    assert_eq!(
        fs::metadata(path.join("sub")).unwrap().permissions().mode() & 0o777,
        0o777,
        "inherits the volume's mode"
    );

    // The mount is unaffected if the path is later replaced with a symlink.
    fs::write(path.join("sub/deep/file"), "x").unwrap();
    fs::rename(path.join("sub"), path.join("other")).unwrap();
    symlink("/etc", path.join("sub")).unwrap();
    assert_eq!(read(&good[0].source.join("file")), "x");

    for bad in ["../x", "out", "out/x", "$(N)/deep"] {
        let error = mount(bad).unwrap_err().to_string();
        assert!(error.starts_with("failed to prepare subPath"), "{bad}: {error}");
    }
    assert!(!Path::new("/etc/x").exists());
}

#[test]
fn files_of_api_objects_are_never_writable() {
    let path = std::path::PathBuf::from("/place");
    for (source, read_only) in [
        (json!({"configMap": {"name": "m"}}), true),
        (json!({"secret": {"secretName": "s"}}), true),
        (json!({"downwardAPI": {"items": []}}), true),
        (json!({"projected": {"sources": []}}), true),
        (json!({"emptyDir": {}}), false),
        (json!({"hostPath": {"path": "/x"}}), false),
    ] {
        let mut volume = source.clone();
        volume["name"] = json!("v");
        let pod = pod(json!([volume]));
        let container = &pod.spec.as_ref().unwrap().containers[0];
        let paths = [("v".to_owned(), path.clone())].into();

        let mounts = resolve_mounts(&pod, container, &paths, Path::new("/pod"), |_| None).unwrap();
        assert_eq!(mounts[0].read_only, read_only, "{source}");
    }
}

#[test]
fn never_removes_target_of_tampered_data_link() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let path = dir.path().join("v");
    let content =
        |text: &str| -> Content { [("a".to_owned(), File { data: text.into(), mode: 0o644, user: None })].into() };
    fs::create_dir_all(other.path().join("deep")).unwrap();
    fs::create_dir_all(dir.path().join("kept")).unwrap();

    for (number, link) in [other.path().to_str().unwrap(), "../kept", "..", "v/../../kept"].into_iter().enumerate() {
        atomic_writer::write(&path, &content("first"), None).unwrap();
        fs::remove_file(path.join("..data")).unwrap();
        symlink(link, path.join("..data")).unwrap();

        let text = number.to_string();
        assert!(atomic_writer::write(&path, &content(&text), None).unwrap());
        assert_eq!(read(&path.join("a")), text);
        assert!(other.path().join("deep").exists() && dir.path().join("kept").exists(), "{link}");
    }
}

#[test]
fn failed_write_keeps_previous_version() {
    let dir = tempfile::tempdir().unwrap();
    let file = |text: &str| File { data: text.into(), mode: 0o644, user: None };
    let good: Content = [("a".to_owned(), file("1"))].into();
    assert!(atomic_writer::write(dir.path(), &good, None).unwrap());
    // "a" cannot be a file and a directory at once.
    let bad: Content = [("a".to_owned(), file("2")), ("a/b".to_owned(), file("3"))].into();
    assert!(atomic_writer::write(dir.path(), &bad, None).is_err());
    assert_eq!(read(&dir.path().join("a")), "1");
    assert!(!atomic_writer::write(dir.path(), &good, None).unwrap());
}

fn volume_and_claim(cache: &RwLock<ObjectCache>, source: Value, bound: bool) {
    let mut spec = source;
    spec["accessModes"] = json!(["ReadWriteOnce"]);
    spec["claimRef"] = json!({"namespace": "ns", "name": "data", "uid": "c"});
    let volume = json!({"metadata": {"name": "pv"}, "spec": spec});
    let name = if bound { "pv" } else { "" };
    let claim = json!({"metadata": {"name": "data", "namespace": "ns", "uid": "c"}, "spec": {"volumeName": name},
        "status": {"phase": "Bound"}});
    let mut cache = cache.write();
    cache.put("persistentvolumes", &(String::new(), "pv".to_owned()), &serde_json::to_vec(&volume).unwrap()).unwrap();
    let name = ("ns".to_owned(), "data".to_owned());
    cache.put("persistentvolumeclaims", &name, &serde_json::to_vec(&claim).unwrap()).unwrap();
}

#[test]
fn claim_resolves_to_its_volume() {
    let dir = tempfile::tempdir().unwrap();
    let local = dir.path().join("local");
    let pod = pod(json!([{"name": "d", "persistentVolumeClaim": {"claimName": "data", "readOnly": true}}]));
    let resolve = |cache: &RwLock<ObjectCache>| {
        set_up(&pod, &downward_info(), dir.path(), &host(dir.path()), cache, &IssuedCredentials::default(), &unfenced())
            .map(|paths| paths["d"].clone())
            .map_err(|error| error.to_string())
    };

    let cache = RwLock::default();
    assert!(resolve(&cache).unwrap_err().contains("persistentvolumeclaim \"data\" not found"));

    let ours = json!({"csi": {"driver": raftsman_api::volumes::LOCAL_PATH, "volumeHandle": "pvc-1"}});
    volume_and_claim(&cache, ours.clone(), false);
    assert!(resolve(&cache).unwrap_err().contains("is not bound"));

    volume_and_claim(&cache, ours, true);
    let created = resolve(&cache).unwrap();
    assert_eq!(created, local.join("pvc-1"));
    fs::write(created.join("kept"), "x").unwrap();
    assert_eq!(read(&resolve(&cache).unwrap().join("kept")), "x", "created only once");

    let container = json!({"name": "c", "volumeMounts": [{"name": "d", "mountPath": "/d"}]});
    let paths = std::collections::BTreeMap::from([("d".to_owned(), created)]);
    let mounts =
        resolve_mounts(&pod, &serde_json::from_value(container).unwrap(), &paths, dir.path(), |_| None).unwrap();
    assert!(mounts[0].read_only);

    let disk = dir.path().join("static");
    for source in [json!({"hostPath": {"path": disk, "type": ""}}), json!({"local": {"path": disk}})] {
        volume_and_claim(&cache, source, true);
        assert_eq!(resolve(&cache).unwrap(), disk);
    }

    volume_and_claim(&cache, json!({"rbd": {"monitors": ["m"], "image": "i"}}), true);
    assert!(resolve(&cache).unwrap_err().contains("volume type rbd is not supported"));

    let outside = json!({"csi": {"driver": raftsman_api::volumes::LOCAL_PATH, "volumeHandle": "../etc"}});
    volume_and_claim(&cache, outside, true);
    assert!(resolve(&cache).unwrap_err().contains("volumeHandle"));
}

#[test]
fn only_disk_backed_empty_dirs_have_limits() {
    let pod = pod(json!([
        {"name": "free", "emptyDir": {}},
        {"name": "small", "emptyDir": {"sizeLimit": "2Mi"}},
        {"name": "memory", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}},
    ]));
    assert_eq!(
        empty_dir_limits(&pod),
        [EmptyDirLimit { name: "small".to_owned(), bytes: 2 << 20, declared: "2Mi".to_owned() }]
    );
}

#[test]
fn usage_counts_blocks_once_and_stays_inside() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let all = |dir: &Path| usage(dir, u64::MAX, 1000).unwrap();
    fs::write(other.path().join("large"), vec![1; 1 << 20]).unwrap();
    fs::create_dir_all(dir.path().join("a/b")).unwrap();
    let empty = all(dir.path());

    fs::write(dir.path().join("a/b/file"), vec![1; 256 << 10]).unwrap();
    fs::hard_link(dir.path().join("a/b/file"), dir.path().join("again")).unwrap();
    symlink(other.path(), dir.path().join("out")).unwrap();
    // Holes of sparse files do not count.
    fs::File::create(dir.path().join("sparse")).unwrap().set_len(1 << 30).unwrap();

    let full = all(dir.path());
    let grown = full.bytes - empty.bytes;
    assert!(full.complete && ((256 << 10)..(300 << 10)).contains(&grown), "{grown}");

    let Usage { bytes, .. } = usage(dir.path(), 1000, 1000).unwrap();
    assert!(bytes > 1000, "stops only after exceeding the limit");
    assert!(!usage(dir.path(), u64::MAX, 3).unwrap().complete, "stops at the entry limit");
    assert!(usage(&dir.path().join("absent"), 1, 1).is_err());
}

#[test]
fn applies_fs_group_to_claimed_volume() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let disk = dir.path().join("disk");
    let deep = disk.join("deep");
    let file = disk.join("deep/file");
    let root = disk.clone();

    fs::create_dir_all(&deep).unwrap();
    fs::write(&file, "x").unwrap();
    fs::write(other.path().join("far"), "x").unwrap();
    symlink(other.path().join("far"), deep.join("link")).unwrap();

    let ownership = |path: &Path| {
        let stat = fs::symlink_metadata(path).unwrap();
        (stat.gid(), stat.mode() & 0o7777)
    };
    let reset = || {
        for (path, mode) in [(&root, 0o755), (&deep, 0o700), (&file, 0o600)] {
            std::os::unix::fs::chown(path, None, Some(0)).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        }
    };

    let cache = RwLock::default();
    volume_and_claim(&cache, json!({"local": {"path": disk}}), true);
    let set_up = |uid: &str, read_only: bool, policy: &str| {
        let claim = json!([{"name": "d", "persistentVolumeClaim": {"claimName": "data", "readOnly": read_only}}]);
        let mut pod = pod(claim);
        let mutable = Arc::make_mut(&mut pod);
        mutable.metadata.uid = Some(uid.to_owned());
        let context = json!({"fsGroup": 2000, "fsGroupChangePolicy": policy});
        mutable.spec.as_mut().unwrap().security_context = Some(serde_json::from_value(context).unwrap());
        crate::set_up(
            &pod,
            &downward_info(),
            &dir.path().join(uid),
            &host(dir.path()),
            &cache,
            &IssuedCredentials::default(),
            &unfenced(),
        )
        .unwrap();
    };

    let before = [(0, 0o755), (0, 0o700), (0, 0o600)];
    let applied = [(2000, 0o2775), (2000, 0o2770), (2000, 0o660)];
    let all = || [ownership(&root), ownership(&deep), ownership(&file)];

    reset();
    set_up("reader", true, "Always");
    assert_eq!(all(), before, "a read-only mount changes nothing");

    set_up("a", false, "Always");
    assert_eq!(all(), applied);
    assert_eq!(ownership(&deep.join("link")).0, 2000);
    assert_eq!(ownership(&other.path().join("far")), (0, 0o644), "a link was followed");

    reset();
    set_up("a", false, "Always");
    assert_eq!(all(), before, "applied once per pod, which may have changed the files since");

    set_up("b", false, "OnRootMismatch");
    assert_eq!(all(), applied);

    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    set_up("c", false, "OnRootMismatch");
    assert_eq!(ownership(&file).1, 0o600, "the root already matches");

    let mut user = json!({"metadata": {"name": "user", "namespace": "ns", "uid": "user"}, "status": {"phase": "Running"},
        "spec": {"containers": [], "volumes": [{"name": "d", "persistentVolumeClaim": {"claimName": "data"}}]}});
    let name = ("ns".to_owned(), "user".to_owned());
    cache.write().put("pods", &name, &serde_json::to_vec(&user).unwrap()).unwrap();
    set_up("d", false, "Always");
    assert_eq!(ownership(&file).1, 0o600, "another pod uses the volume");

    user["status"] = json!({"phase": "Pending", "startTime": "2026-01-01T00:00:00Z"});
    cache.write().put("pods", &name, &serde_json::to_vec(&user).unwrap()).unwrap();
    set_up("e", false, "Always");
    assert_eq!(all(), applied, "the other pod only waits for the volume");
}

#[test]
fn token_file_is_restricted_to_pod_user_and_group() {
    let dir = tempfile::tempdir().unwrap();
    let source =
        json!([{"serviceAccountToken": {"audience": "vault", "expirationSeconds": 600, "path": "deep/token"}}]);
    let tokens = |token| IssuedCredentials {
        tokens: [(TokenRequest { audience: "vault".to_owned(), expiration_seconds: 600 }, token)].into(),
        ..IssuedCredentials::default()
    };

    let project = |uid: &str, context: Value, tokens: &IssuedCredentials| {
        let mut pod = pod(json!([{"name": "v", "projected": {"defaultMode": 0o444, "sources": source}}]));
        let mutable = Arc::make_mut(&mut pod);
        mutable.spec.as_mut().unwrap().security_context = Some(serde_json::from_value(context).unwrap());
        let dir = dir.path().join(uid);
        let cache = RwLock::default();
        let paths = set_up(&pod, &downward_info(), &dir, &host(&dir), &cache, tokens, &unfenced())
            .map_err(|error| error.to_string())?;

        let file = paths["v"].join("deep/token");
        let stat = fs::metadata(&file).unwrap();
        let text = read(&file);
        let _mounted = Mounted(paths["v"].clone());
        Ok::<_, String>((text, stat.uid(), stat.gid(), stat.mode() & 0o777))
    };

    let token =
        || Ok(Token { text: "secret".to_owned(), issued_at: Default::default(), expires_at: Default::default() });
    for (uid, context, owner) in [
        ("a", json!({}), (0, 0, 0o444)),
        ("b", json!({"runAsUser": 1000}), (1000, 0, 0o600)),
        ("c", json!({"fsGroup": 2000}), (0, 2000, 0o640)),
        ("d", json!({"runAsUser": 1000, "fsGroup": 2000}), (1000, 2000, 0o640)),
    ] {
        let (text, user, group, mode) = project(uid, context, &tokens(token())).unwrap();
        assert_eq!((text.as_str(), (user, group, mode)), ("secret", owner), "{uid}");
    }

    let error = project("e", json!({}), &tokens(Err("no master answers".to_owned()))).unwrap_err();
    assert!(error.ends_with("failed to fetch token: no master answers"), "{error}");
}

#[test]
fn files_mounted_in_etc_count_as_pod_storage() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["hosts", "hostname", "resolv.conf"] {
        fs::write(dir.path().join(name), vec![1; 64 << 10]).unwrap();
    }

    let paths = crate::shared_writable_paths(dir.path());
    let bytes: u64 = paths.iter().filter_map(|path| Some(usage(path, u64::MAX, 10).ok()?.bytes)).sum();

    assert!(bytes >= 192 << 10, "{bytes}");
}
