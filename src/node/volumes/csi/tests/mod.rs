//! Tests for the CSI calls made to a fake driver on a socket.

mod fencing;

use super::fake::{FakeDriver, NAME};
use super::{CsiDrivers, PluginHandler, maintain_volumes};
use crate::credentials::{IssuedCredentials, Token, TokenRequest};
use crate::testing::FakePods;
use crate::tests::volumes as volumes_tests;
use crate::{PodFencing, VolumeHost, refresh, set_up, waiting_for};
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_node_host::KubeletDir;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_proto::registration::PluginInfo;
use serde_json::{Value, json};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

struct NoOtherPlugins;

#[async_trait::async_trait]
impl PluginHandler for NoOtherPlugins {
    fn handles(&self, _plugin_type: &str) -> bool {
        false
    }

    async fn register(&self, _: &Path, _: &PluginInfo, _: &Path) -> Result<(), Box<dyn Error + Send + Sync>> {
        unreachable!("it handles no type")
    }

    fn deregister(&self, _socket: &Path) {}
}

struct Fixture {
    pub dir: tempfile::TempDir,
    pub host: Arc<VolumeHost>,
    pub cache: Arc<RwLock<ObjectCache>>,
}

impl Fixture {
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let kubelet = KubeletDir::new(Some(dir.path().join("kubelet")));
        Self { host: Arc::new(VolumeHost::new(dir.path().join("local"), kubelet)), dir, cache: Arc::default() }
    }

    pub fn watch_registrations(&self) -> JoinHandle<()> {
        let drivers = Arc::clone(&self.host.drivers);
        tokio::spawn(async move { drivers.watch_registrations(Arc::new(NoOtherPlugins), |_| {}).await.unwrap() })
    }

    pub async fn wait_until(&self, condition: impl Fn(&CsiDrivers) -> bool) {
        let mut changes = self.host.drivers.subscribe();
        let wait = async {
            while !condition(&self.host.drivers) {
                changes.changed().await.unwrap();
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, wait).await.unwrap();
    }

    pub fn put(&self, resource: &str, json: &Value) {
        let text = |field: &str| json["metadata"][field].as_str().unwrap_or_default().to_owned();
        let name = (text("namespace"), text("name"));
        self.cache.write().put(resource, &name, json.to_string().as_bytes()).unwrap();
    }

    /// Adds an attached volume and its claim.
    pub fn volume(&self, mode: &str) {
        self.put(
            "persistentvolumes",
            &json!({"metadata": {"name": "pv", "uid": "pv-uid"}, "spec": {
                "capacity": {"storage": "2Gi"}, "accessModes": ["ReadWriteOnce"], "volumeMode": mode,
                "claimRef": {"namespace": "ns", "name": "data", "uid": "c"},
                "csi": {"driver": NAME, "volumeHandle": "v1", "volumeAttributes": {"a": "b"}},
            }}),
        );

        self.put(
            "persistentvolumeclaims",
            &json!({"metadata": {"name": "data", "namespace": "ns", "uid": "c"},
            "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}}),
        );

        self.put(
            "storage.k8s.io/volumeattachments",
            &json!({"metadata": {"name": "va"},
            "spec": {"attacher": NAME, "nodeName": "n1", "source": {"persistentVolumeName": "pv"}},
            "status": {"attached": true}}),
        );
    }

    async fn set_up(&self, pod: &Arc<Pod>, tokens: &IssuedCredentials) -> Result<PathBuf, String> {
        self.set_up_with(pod, tokens, volumes_tests::unfenced()).await
    }

    pub async fn set_up_with(
        &self,
        pod: &Arc<Pod>,
        tokens: &IssuedCredentials,
        fencing: PodFencing,
    ) -> Result<PathBuf, String> {
        let pod = Arc::clone(pod);
        let host = Arc::clone(&self.host);
        let cache = Arc::clone(&self.cache);
        let dir = self.dir.path().join(pod.metadata.uid.clone().unwrap());
        let tokens = tokens.clone();

        let task = tokio::task::spawn_blocking(move || {
            let downward = volumes_tests::downward_info();
            let paths = set_up(&pod, &downward, &dir, &host, &cache, &tokens, &fencing)?;
            refresh(&pod, &downward, &dir, &host, &cache, &tokens)?;
            Ok::<_, crate::VolumeError>(paths["d"].clone())
        });
        task.await.unwrap().map_err(|error| error.to_string())
    }
}

fn pod(uid: &str, source: &Value) -> Arc<Pod> {
    let mut volume = source.clone();
    volume["name"] = json!("d");
    let used = json!([{"name": "d", "mountPath": "/d"}]);
    let json = json!({"metadata": {"name": uid, "namespace": "ns", "uid": uid}, "spec": {
        "serviceAccountName": "sa", "volumes": [volume], "containers": [{"name": "c", "volumeMounts": used}],
    }});
    Arc::new(serde_json::from_value(json).unwrap())
}

fn claimed() -> Value {
    json!({"persistentVolumeClaim": {"claimName": "data"}})
}

#[tokio::test(flavor = "multi_thread")]
async fn driver_registers_and_is_removed_with_its_socket() {
    let fixture = Fixture::new();
    let watcher = fixture.watch_registrations();
    fixture.host.drivers.wait_for_initial_scan().await;
    assert!(fixture.host.drivers.csi_node().spec.drivers.is_empty());

    let (driver, serving) = FakeDriver::start(&fixture.host.kubelet);
    fixture.wait_until(|drivers| drivers.get(NAME).is_some()).await;
    let reported = serde_json::to_value(&fixture.host.drivers.csi_node().spec.drivers).unwrap();
    let expected = json!([{"name": NAME, "nodeID": "node-1", "allocatable": {"count": 5},
        "topologyKeys": ["topology.example.org/rack"]}]);
    assert_eq!(reported, expected);

    let (labels, ids) = fixture.host.drivers.labels();
    assert_eq!(labels, [("topology.example.org/rack".to_owned(), "r1".to_owned())].into());
    assert_eq!(ids, Some(format!("{{\"{NAME}\":\"node-1\"}}")));
    assert_eq!(driver.calls(), ["registered true"]);

    serving.abort();
    fixture.wait_until(|drivers| drivers.get(NAME).is_none()).await;
    watcher.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_record_keeps_its_volume_staged_and_in_use() {
    let fixture = Fixture::new();
    let (driver, _serving) = FakeDriver::start(&fixture.host.kubelet);
    let watcher = fixture.watch_registrations();
    fixture.wait_until(|drivers| drivers.get(NAME).is_some()).await;

    fixture.volume("Filesystem");
    for uid in ["a", "b"] {
        fixture.set_up(&pod(uid, &claimed()), &IssuedCredentials::default()).await.unwrap();
    }
    driver.calls();

    // Not even root can read a directory as a file.
    let record = fixture.host.kubelet.root().join("pods/b/volumes/kubernetes.io~csi/pv/vol_data.json");
    let content = std::fs::read(&record).unwrap();
    std::fs::remove_file(&record).unwrap();
    std::fs::create_dir(&record).unwrap();

    let drivers = &fixture.host.drivers;
    assert!(drivers.has_volumes("b"));
    assert!(drivers.in_use().is_err() && drivers.fencing_report().is_err());
    assert!(drivers.tear_down_pod("a").await.is_err() && drivers.tear_down_pod("b").await.is_err());
    assert_eq!(driver.calls(), ["unpublish v1"]);

    std::fs::remove_dir(&record).unwrap();
    std::fs::write(&record, content).unwrap();
    drivers.tear_down_pod("a").await.unwrap();
    drivers.tear_down_pod("b").await.unwrap();
    assert_eq!(driver.calls(), ["unpublish v1", "unpublish v1", "unstage v1"]);

    watcher.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_record_blocks_only_the_mounts_that_it_may_concern() {
    let fixture = Fixture::new();
    let (driver, _serving) = FakeDriver::start(&fixture.host.kubelet);
    let watcher = fixture.watch_registrations();
    fixture.wait_until(|drivers| drivers.get(NAME).is_some()).await;
    fixture.volume("Filesystem");

    let pods = fixture.host.kubelet.root().join("pods");
    let make_unreadable = |uid: &str, volume: &str| {
        let record = pods.join(uid).join("volumes/kubernetes.io~csi").join(volume).join("vol_data.json");
        std::fs::create_dir_all(&record).unwrap();
        record.display().to_string()
    };
    let tokens = IssuedCredentials::default();

    let other_volume = make_unreadable("x", "other");
    let target = fixture.set_up(&pod("a", &claimed()), &tokens).await.unwrap();

    // Two volumes turn out to be one file system.
    let alias = Path::new(&other_volume).with_file_name("mount");
    std::fs::create_dir(&alias).unwrap();
    for mount_point in [&target, &alias] {
        let none = None::<&str>;
        nix::mount::mount(Some(mount_point), mount_point, none, nix::mount::MsFlags::MS_BIND, none).unwrap();
    }
    driver.calls();
    let result = fixture.set_up(&pod("a", &claimed()), &tokens).await;
    for mount_point in [&target, &alias] {
        raftsman_sys::detach(mount_point).unwrap();
    }
    assert!(result.unwrap_err().contains(&other_volume));

    let same_volume = make_unreadable("y", "pv");
    let error = fixture.set_up(&pod("b", &claimed()), &tokens).await.unwrap_err();
    assert!(error.contains(&same_volume) && error.contains("make it readable"), "{error}");
    assert_eq!(driver.calls(), [""; 0]);

    watcher.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_is_unstaged_after_its_last_pod() {
    let fixture = Fixture::new();
    let (driver, _serving) = FakeDriver::start(&fixture.host.kubelet);
    let watcher = fixture.watch_registrations();
    fixture.wait_until(|drivers| drivers.get(NAME).is_some()).await;
    driver.calls();

    fixture.volume("Filesystem");
    let first = pod("a", &claimed());
    let second = pod("b", &claimed());

    let path = fixture.set_up(&first, &IssuedCredentials::default()).await.unwrap();
    assert_eq!(path, fixture.host.kubelet.root().join("pods/a/volumes/kubernetes.io~csi/pv/mount"));
    fixture.set_up(&second, &IssuedCredentials::default()).await.unwrap();
    let expected = ["stage v1 mount", "publish v1 [\"b\"]"];
    assert_eq!(driver.calls(), [expected, expected].concat());
    assert_eq!(fixture.host.drivers.in_use().unwrap(), [format!("kubernetes.io/csi/{NAME}^v1")]);

    // A restarted agent finds the records of the previous one.
    let restarted = Arc::new(VolumeHost::new(PathBuf::new(), fixture.host.kubelet.clone()));
    watcher.abort();
    let drivers = Arc::clone(&restarted.drivers);
    let watcher =
        tokio::spawn(async move { drivers.watch_registrations(Arc::new(NoOtherPlugins), |_| {}).await.unwrap() });

    restarted.drivers.tear_down_pod("a").await.unwrap();
    assert_eq!(driver.calls(), ["registered true", "unpublish v1"]);

    *driver.log.failing_call.lock() = Some("unstage");
    let error = restarted.drivers.tear_down_pod("b").await.unwrap_err().to_string();
    assert!(error.contains("volume \"pv\"") && error.ends_with("code = Unavailable desc = not now"), "{error}");

    *driver.log.failing_call.lock() = None;
    restarted.drivers.tear_down_pod("b").await.unwrap();
    assert_eq!(driver.calls(), ["unpublish v1", "unpublish v1", "unstage v1"]);
    assert!(!fixture.host.kubelet.root().join("pods/a").exists());
    assert!(restarted.drivers.in_use().unwrap().is_empty());

    restarted.drivers.tear_down_pod("b").await.unwrap();
    assert!(driver.calls().is_empty());

    watcher.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_in_use_gets_the_next_pods_fs_group() {
    let fixture = Fixture::new();
    let _driver = FakeDriver::start(&fixture.host.kubelet);
    let watcher = fixture.watch_registrations();
    fixture.wait_until(|drivers| drivers.get(NAME).is_some()).await;

    fixture.volume("Filesystem");
    fixture.put("storage.k8s.io/csidrivers", &json!({"metadata": {"name": NAME}, "spec": {"fsGroupPolicy": "File"}}));
    let mut running = serde_json::to_value(&*pod("a", &claimed())).unwrap();
    running["status"] =
        json!({"phase": "Running", "containerStatuses": [{"name": "c", "containerID": "raftsman://1"}]});
    fixture.put("pods", &running);

    let mut next = pod("b", &claimed());
    let context = serde_json::from_value(json!({"fsGroup": 2000})).unwrap();
    Arc::make_mut(&mut next).spec.as_mut().unwrap().security_context = Some(context);
    assert!(crate::claim::is_in_use("data", &next, &fixture.cache.read()));

    let path = fixture.set_up(&next, &IssuedCredentials::default()).await.unwrap();
    assert_eq!(std::os::unix::fs::MetadataExt::gid(&path.metadata().unwrap()), 2000);
    watcher.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_gives_its_group_and_mounts_without_the_secret_for_expansion() {
    let fixture = Fixture::new();
    let _driver = FakeDriver::start(&fixture.host.kubelet);
    let watcher = fixture.watch_registrations();
    fixture.wait_until(|drivers| drivers.get(NAME).is_some()).await;

    fixture.volume("Filesystem");
    let mut volume = serde_json::to_value(&**fixture.cache.read().volume("pv").unwrap()).unwrap();
    volume["spec"]["csi"]["nodeExpandSecretRef"] = json!({"namespace": "ns", "name": "absent"});
    let pod = pod("a", &claimed());

    for (annotation, expected) in [("1234", vec![1234]), ("-1", vec![]), ("staff", vec![])] {
        volume["metadata"]["annotations"] = json!({"pv.beta.kubernetes.io/gid": annotation});
        fixture.put("persistentvolumes", &volume);
        assert_eq!(Vec::from_iter(crate::volume_groups(&pod, &fixture.cache.read())), expected);
    }

    fixture.set_up(&pod, &IssuedCredentials::default()).await.unwrap();
    watcher.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn inline_volume_gets_pod_info_secrets_and_tokens() {
    let fixture = Fixture::new();
    let (driver, _serving) = FakeDriver::start(&fixture.host.kubelet);
    let watcher = fixture.watch_registrations();
    fixture.wait_until(|drivers| drivers.get(NAME).is_some()).await;
    driver.calls();

    let inline = pod("a", &json!({"csi": {"driver": NAME, "nodePublishSecretRef": {"name": "s"}}}));
    let error = fixture.set_up(&inline, &IssuedCredentials::default()).await.unwrap_err();
    assert!(error.contains("volume mode \"Ephemeral\" not supported by driver"), "{error}");

    let spec = json!({"volumeLifecycleModes": ["Ephemeral"], "podInfoOnMount": true, "requiresRepublish": true,
        "serviceAccountTokenInSecrets": true, "tokenRequests": [{"audience": "vault"}]});
    fixture.put("storage.k8s.io/csidrivers", &json!({"metadata": {"name": NAME}, "spec": spec}));
    fixture.put("secrets", &json!({"metadata": {"name": "s", "namespace": "ns"}, "data": {"key": "aGlkZGVu"}}));

    let requests = crate::token_requests(&inline, &fixture.cache.read());
    assert_eq!(requests, [TokenRequest { audience: "vault".to_owned(), expiration_seconds: 3600 }]);
    let token = Token { text: "secret".to_owned(), issued_at: Default::default(), expires_at: Default::default() };
    let tokens =
        IssuedCredentials { tokens: [(requests[0].clone(), Ok(token))].into(), ..IssuedCredentials::default() };

    fixture.set_up(&inline, &tokens).await.unwrap();
    let calls = driver.calls();
    let publish_call = calls[0].clone();
    assert!(
        calls.len() == 1 && publish_call.starts_with("publish csi-"),
        "an inline volume must not be staged: {calls:?}"
    );

    for expected in ["\"a\"", "\"ns\"", "\"sa\"", "\"true\"", "hidden", "vault", "secret"] {
        assert!(publish_call.contains(expected), "{expected}: {publish_call}");
    }

    let (reports, requeue) =
        maintain_volumes(&fixture.host.drivers, &FakePods::new(), &inline, None, &fixture.cache, &tokens).await;
    assert!(reports.is_empty() && requeue);
    assert_eq!(driver.calls(), [publish_call]);

    watcher.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn expands_volume_when_node_resize_is_pending() {
    let fixture = Fixture::new();
    let (driver, _serving) = FakeDriver::start(&fixture.host.kubelet);
    let watcher = fixture.watch_registrations();
    fixture.wait_until(|drivers| drivers.get(NAME).is_some()).await;
    driver.calls();

    fixture.volume("Block");
    let mut pod = pod("a", &claimed());
    let container = json!({"name": "c", "volumeDevices": [{"name": "d", "devicePath": "/d"}]});
    Arc::make_mut(&mut pod).spec.as_mut().unwrap().containers = vec![serde_json::from_value(container).unwrap()];
    fixture.set_up(&pod, &IssuedCredentials::default()).await.unwrap();
    driver.calls();

    let idle = maintain_volumes(
        &fixture.host.drivers,
        &FakePods::new(),
        &pod,
        None,
        &fixture.cache,
        &IssuedCredentials::default(),
    )
    .await;
    assert_eq!(idle, (Vec::new(), false));

    fixture.put(
        "persistentvolumeclaims",
        &json!({"metadata": {"name": "data", "namespace": "ns", "uid": "c"}, "spec": {"volumeName": "pv"},
        "status": {"phase": "Bound", "allocatedResourceStatuses": {"storage": "NodeResizePending"}}}),
    );
    let (reports, requeue) = maintain_volumes(
        &fixture.host.drivers,
        &FakePods::new(),
        &pod,
        None,
        &fixture.cache,
        &IssuedCredentials::default(),
    )
    .await;
    assert_eq!((reports[0].name.as_str(), reports[0].uid.as_str()), ("pv", "pv-uid"));
    assert_eq!((reports[0].capacity.as_str(), requeue), ("2Gi", false));
    assert_eq!(driver.calls(), ["expand v1 2147483648"]);

    watcher.abort();
}

#[test]
fn a_pod_waits_until_its_volume_is_attached() {
    let fixture = Fixture::new();
    fixture.volume("Filesystem");
    let pod = pod("a", &claimed());
    let waits = || waiting_for(&pod, &fixture.cache.read()).is_some();
    assert!(!waits());

    let attachment = |status: Value| {
        fixture.put(
            "storage.k8s.io/volumeattachments",
            &json!({"metadata": {"name": "va"}, "status": status,
            "spec": {"attacher": NAME, "nodeName": "n1", "source": {"persistentVolumeName": "pv"}}}),
        );
    };

    attachment(json!({"attached": false}));
    assert!(waits());

    attachment(json!({"attached": false, "attachError": {"message": "no room"}}));
    assert!(!waits(), "an attach error must be reported, not awaited");

    attachment(json!({"attached": false}));
    let spec = json!({"metadata": {"name": NAME}, "spec": {"attachRequired": false}});
    fixture.put("storage.k8s.io/csidrivers", &spec);
    assert!(!waits());
}
