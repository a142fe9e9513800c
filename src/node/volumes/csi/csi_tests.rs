//! A driver on a socket, and all that it is asked.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use super::fake::{FakeDriver, NAME};
use super::{Drivers, attend};
use crate::tokens::{Ask, Issued, Token};
use crate::volumes::{Host, KubeletDir, awaited, refresh, set_up, volumes_tests};
use crate::world::World;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

const LIMIT: Duration = Duration::from_secs(20);

struct Site {
    dir: tempfile::TempDir,
    host: Arc<Host>,
    world: Arc<RwLock<World>>,
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let kubelet = KubeletDir::new(Some(dir.path().join("kubelet")));
        Self { host: Arc::new(Host::new(dir.path().join("local"), kubelet)), dir, world: Arc::default() }
    }

    fn follow(&self) -> JoinHandle<()> {
        let drivers = Arc::clone(&self.host.drivers);
        tokio::spawn(async move { drivers.follow(|_| {}).await.unwrap() })
    }

    async fn until(&self, is: impl Fn(&Drivers) -> bool) {
        let mut news = self.host.drivers.news();
        let wait = async {
            while !is(&self.host.drivers) {
                news.changed().await.unwrap();
            }
        };
        tokio::time::timeout(LIMIT, wait).await.unwrap();
    }

    fn put(&self, resource: &str, json: &Value) {
        let text = |field: &str| json["metadata"][field].as_str().unwrap_or_default().to_owned();
        let name = (text("namespace"), text("name"));
        self.world.write().put(resource, &name, json.to_string().as_bytes()).unwrap();
    }

    /// A volume that is attached, and its claim.
    fn volume(&self, mode: &str) {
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

    async fn set_up(&self, pod: &Arc<Pod>, tokens: &Issued) -> Result<PathBuf, String> {
        let (pod, host, world) = (Arc::clone(pod), Arc::clone(&self.host), Arc::clone(&self.world));
        let (dir, tokens) = (self.dir.path().join(pod.metadata.uid.clone().unwrap()), tokens.clone());
        let made = tokio::task::spawn_blocking(move || {
            let facts = volumes_tests::facts();
            let places = set_up(&pod, &facts, &dir, &host, &world, &tokens)?;
            refresh(&pod, &facts, &dir, &host, &world, &tokens)?;
            Ok::<_, crate::volumes::VolumeError>(places["d"].clone())
        });
        made.await.unwrap().map_err(|error| error.0)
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
async fn a_driver_registers_and_is_forgotten_with_its_socket() {
    let site = Site::new();
    let following = site.follow();
    site.host.drivers.looked_around().await;
    assert!(site.host.drivers.csi_node().spec.drivers.is_empty());
    let (driver, serving) = FakeDriver::start(&site.host.kubelet);
    site.until(|drivers| drivers.get(NAME).is_some()).await;
    let shown = serde_json::to_value(&site.host.drivers.csi_node().spec.drivers).unwrap();
    let expected = json!([{"name": NAME, "nodeID": "node-1", "allocatable": {"count": 5},
        "topologyKeys": ["topology.example.org/rack"]}]);
    assert_eq!(shown, expected);
    let (labels, ids) = site.host.drivers.labels();
    assert_eq!(labels, [("topology.example.org/rack".to_owned(), "r1".to_owned())].into());
    assert_eq!(ids, Some(format!("{{\"{NAME}\":\"node-1\"}}")));
    assert_eq!(driver.calls(), ["registered true"]);
    serving.abort();
    site.until(|drivers| drivers.get(NAME).is_none()).await;
    following.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_is_staged_once_and_taken_back_after_its_last_pod() {
    let site = Site::new();
    let (driver, _serving) = FakeDriver::start(&site.host.kubelet);
    let following = site.follow();
    site.until(|drivers| drivers.get(NAME).is_some()).await;
    driver.calls();
    site.volume("Filesystem");
    let (first, second) = (pod("a", &claimed()), pod("b", &claimed()));
    let place = site.set_up(&first, &Issued::default()).await.unwrap();
    assert_eq!(place, site.host.kubelet.root().join("pods/a/volumes/kubernetes.io~csi/pv/mount"));
    site.set_up(&second, &Issued::default()).await.unwrap();
    let asked = ["stage v1 mount", "publish v1 [\"b\"]"];
    assert_eq!(driver.calls(), [asked, asked].concat());
    assert_eq!(site.host.drivers.in_use(), [format!("kubernetes.io/csi/{NAME}^v1")]);
    // Another agent finds what this one has written down.
    let later = Arc::new(Host::new(PathBuf::new(), site.host.kubelet.clone()));
    following.abort();
    let drivers = Arc::clone(&later.drivers);
    let following = tokio::spawn(async move { drivers.follow(|_| {}).await.unwrap() });
    later.drivers.give_back("a").await.unwrap();
    assert_eq!(driver.calls(), ["registered true", "unpublish v1"]);
    *driver.log.refuses.lock() = Some("unstage");
    let error = later.drivers.give_back("b").await.unwrap_err().0;
    assert!(error.contains("volume \"pv\"") && error.ends_with("code = Unavailable desc = not now"), "{error}");
    *driver.log.refuses.lock() = None;
    later.drivers.give_back("b").await.unwrap();
    assert_eq!(driver.calls(), ["unpublish v1", "unpublish v1", "unstage v1"]);
    assert!(!site.host.kubelet.root().join("pods/a").exists());
    assert!(later.drivers.in_use().is_empty());
    later.drivers.give_back("b").await.unwrap();
    assert!(driver.calls().is_empty());
    following.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_of_the_pods_own_comes_with_what_the_driver_asks_for() {
    let site = Site::new();
    let (driver, _serving) = FakeDriver::start(&site.host.kubelet);
    let following = site.follow();
    site.until(|drivers| drivers.get(NAME).is_some()).await;
    driver.calls();
    let own = pod("a", &json!({"csi": {"driver": NAME, "nodePublishSecretRef": {"name": "s"}}}));
    let refused = site.set_up(&own, &Issued::default()).await.unwrap_err();
    assert!(refused.contains("volume mode \"Ephemeral\" not supported by driver"), "{refused}");
    let rules = json!({"volumeLifecycleModes": ["Ephemeral"], "podInfoOnMount": true, "requiresRepublish": true,
        "serviceAccountTokenInSecrets": true, "tokenRequests": [{"audience": "vault"}]});
    site.put("storage.k8s.io/csidrivers", &json!({"metadata": {"name": NAME}, "spec": rules}));
    site.put("secrets", &json!({"metadata": {"name": "s", "namespace": "ns"}, "data": {"key": "aGlkZGVu"}}));
    let asks = crate::volumes::asks(&own, &site.world.read());
    assert_eq!(asks, [Ask { audience: "vault".to_owned(), seconds: 3600 }]);
    let token = Token { text: "secret".to_owned(), begin: Default::default(), end: Default::default() };
    let tokens = Issued { tokens: [(asks[0].clone(), Ok(token))].into(), ..Issued::default() };
    site.set_up(&own, &tokens).await.unwrap();
    let calls = driver.calls();
    let told = calls[0].clone();
    assert!(calls.len() == 1 && told.starts_with("publish csi-"), "it is not staged: {calls:?}");
    for part in ["\"a\"", "\"ns\"", "\"sa\"", "\"true\"", "hidden", "vault", "secret"] {
        assert!(told.contains(part), "{part}: {told}");
    }
    let (reports, again) = attend(&site.host.drivers, &own, None, &site.world, &tokens).await;
    assert!(reports.is_empty() && again);
    assert_eq!(driver.calls(), [told]);
    following.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_grows_when_its_claim_waits_for_the_node() {
    let site = Site::new();
    let (driver, _serving) = FakeDriver::start(&site.host.kubelet);
    let following = site.follow();
    site.until(|drivers| drivers.get(NAME).is_some()).await;
    driver.calls();
    site.volume("Block");
    let pod = pod("a", &claimed());
    let quiet = attend(&site.host.drivers, &pod, None, &site.world, &Issued::default()).await;
    assert_eq!(quiet, (Vec::new(), false));
    site.put(
        "persistentvolumeclaims",
        &json!({"metadata": {"name": "data", "namespace": "ns", "uid": "c"}, "spec": {"volumeName": "pv"},
        "status": {"phase": "Bound", "allocatedResourceStatuses": {"storage": "NodeResizePending"}}}),
    );
    let (reports, again) = attend(&site.host.drivers, &pod, None, &site.world, &Issued::default()).await;
    assert_eq!((reports[0].name.as_str(), reports[0].uid.as_str()), ("pv", "pv-uid"));
    assert_eq!((reports[0].capacity.as_str(), again), ("2Gi", false));
    assert_eq!(driver.calls(), ["expand v1 2147483648"]);
    following.abort();
}

#[test]
fn a_pod_waits_until_its_volume_is_attached() {
    let site = Site::new();
    site.volume("Filesystem");
    let pod = pod("a", &claimed());
    let waits = || awaited(&pod, &site.world.read()).is_some();
    assert!(!waits());
    let attachment = |status: Value| {
        site.put(
            "storage.k8s.io/volumeattachments",
            &json!({"metadata": {"name": "va"}, "status": status,
            "spec": {"attacher": NAME, "nodeName": "n1", "source": {"persistentVolumeName": "pv"}}}),
        );
    };
    attachment(json!({"attached": false}));
    assert!(waits());
    attachment(json!({"attached": false, "attachError": {"message": "no room"}}));
    assert!(!waits(), "somebody has to hear of it");
    attachment(json!({"attached": false}));
    let rules = json!({"metadata": {"name": NAME}, "spec": {"attachRequired": false}});
    site.put("storage.k8s.io/csidrivers", &rules);
    assert!(!waits());
}
