use super::*;
use k8s_openapi::api::core::v1::{Container, Pod};
use parking_lot::Mutex;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_proto::dra::{v1, v1beta1};
use raftsman_proto::registration::PluginInfo;
use raftsman_runtime::interface::{BlockDevice, ContainerSpec, Hook, HookStage, MountSource};
use serde_json::{Value, json};
use std::fs;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::{Endpoint, Server};
use tonic::{Request, Response, Status};

/// Records each call. Hangs on a claim named `hangs` and fails one named `refused`.
#[derive(Clone, Default)]
struct FakePlugin(Arc<Mutex<Vec<String>>>);

/// Serves v1beta1; the end-to-end test covers v1.
#[tonic::async_trait]
impl v1beta1::dra_plugin_server::DraPlugin for FakePlugin {
    async fn node_prepare_resources(
        &self,
        request: Request<v1::NodePrepareResourcesRequest>,
    ) -> Result<Response<v1::NodePrepareResourcesResponse>, Status> {
        let claim = request.into_inner().claims.remove(0);
        if claim.name == "hangs" {
            std::future::pending::<()>().await;
        }
        self.0.lock().push(format!("prepare {}", claim.name));

        let device = |request: &str, name: &str| v1::Device {
            request_names: vec![request.to_owned()],
            cdi_device_ids: vec![format!("x.io/gpu={name}")],
            ..v1::Device::default()
        };
        let error = if claim.name == "refused" { "too hot" } else { "" }.to_owned();
        let response =
            v1::NodePrepareResourceResponse { devices: vec![device("one", "0"), device("two/small", "1")], error };
        Ok(Response::new(v1::NodePrepareResourcesResponse { claims: [(claim.uid, response)].into() }))
    }

    async fn node_unprepare_resources(
        &self,
        request: Request<v1::NodeUnprepareResourcesRequest>,
    ) -> Result<Response<v1::NodeUnprepareResourcesResponse>, Status> {
        let claim = request.into_inner().claims.remove(0);
        self.0.lock().push(format!("unprepare {}", claim.name));
        Ok(Response::new(v1::NodeUnprepareResourcesResponse { claims: [(claim.uid, Default::default())].into() }))
    }
}

struct Fixture {
    dir: TempDir,
    fake: FakePlugin,
    cache: ObjectCache,
    devices: Arc<DeviceManager>,
}

fn pod(uid: &str, claim: &str) -> Pod {
    let spec = json!({"containers": [], "resourceClaims": [{"name": "d", "resourceClaimName": claim}]});
    serde_json::from_value(json!({"metadata": {"name": uid, "namespace": "x", "uid": uid}, "spec": spec})).unwrap()
}

fn container(claims: Value) -> Container {
    serde_json::from_value(json!({"name": "c", "resources": {"claims": claims}})).unwrap()
}

impl Fixture {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let fake = FakePlugin::default();
        let incoming = UnixListenerStream::new(UnixListener::bind(dir.path().join("sock")).unwrap());
        let service = v1beta1::dra_plugin_server::DraPluginServer::new(fake.clone());
        tokio::spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
        let fixture = Self { devices: Self::new_manager(&dir), dir, fake, cache: ObjectCache::default() };
        fixture.register();
        fixture
    }

    fn new_manager(dir: &TempDir) -> Arc<DeviceManager> {
        Arc::new(DeviceManager::with_spec_dirs(dir.path(), vec![dir.path().join("etc"), dir.path().join("run")]))
    }

    fn register(&self) {
        let socket = self.dir.path().join("sock");
        let info = PluginInfo {
            name: "x.io".to_owned(),
            supported_versions: vec!["v1beta1.DRAPlugin".to_owned()],
            ..PluginInfo::default()
        };
        let channel = Endpoint::from_shared(format!("unix://{}", socket.display())).unwrap().connect_lazy();
        self.devices.plugins.register(&socket, &info, channel).unwrap();
    }

    /// Allocates a device to a claim and reserves the claim for `pods`.
    fn allocate(&mut self, name: &str, device: &str, pods: &[&str]) {
        let users: Vec<Value> = pods.iter().map(|pod| json!({"resource": "pods", "name": pod, "uid": pod})).collect();
        let results = json!([{"request": "one", "driver": "x.io", "pool": "p", "device": device}]);
        let claim = json!({
            "metadata": {"name": name, "namespace": "x", "uid": format!("uid-{name}")}, "spec": {},
            "status": {"reservedFor": users, "allocation": {"devices": {"results": results}}},
        });
        self.cache
            .put(raftsman_api::devices::CLAIMS, &("x".to_owned(), name.to_owned()), claim.to_string().as_bytes())
            .unwrap();
    }

    async fn prepare(&self, uid: &str, claim: &str) -> Result<(), String> {
        let (done, mut receiver) = mpsc::unbounded_channel();
        match self
            .devices
            .ensure_prepared(&pod(uid, claim), false, &self.cache, move |result| done.send(result).unwrap())
        {
            Ok(false) => receiver.recv().await.unwrap(),
            ready => ready.map(drop),
        }
        .map_err(|error| error.to_string())
    }

    fn calls(&self) -> Vec<String> {
        std::mem::take(&mut self.fake.0.lock())
    }

    fn write_spec(&self, file: &str, text: &str) {
        let path = self.dir.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
}

#[tokio::test]
async fn prepares_for_first_pod_and_unprepares_after_last_across_restart() {
    let mut fixture = Fixture::new();
    fixture.allocate("c", "d0", &["a", "b"]);
    assert!(fixture.prepare("stranger", "c").await.unwrap_err().contains("is not allowed to use ResourceClaim c"));

    fixture.prepare("a", "c").await.unwrap();
    fixture.prepare("b", "c").await.unwrap();

    fixture.devices = Fixture::new_manager(&fixture.dir);
    fixture.prepare("a", "c").await.unwrap(); // An already prepared claim needs no driver.
    fixture.devices.release("a").await.unwrap();
    assert_eq!(fixture.calls(), ["prepare c"]);

    fixture.register();
    fixture.devices.release("b").await.unwrap();
    assert_eq!(fixture.calls(), ["unprepare c"]);
    assert_eq!(fs::read_dir(fixture.dir.path().join("device_claims")).unwrap().count(), 0);
}

#[tokio::test]
async fn prepares_again_after_reboot() {
    let mut fixture = Fixture::new();
    fixture.allocate("c", "d0", &["a"]);
    fixture.prepare("a", "c").await.unwrap();
    let path = fixture.dir.path().join("device_claims/a.json");
    let mut record: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    record["boot"] = "an earlier one".into();
    fs::write(path, record.to_string()).unwrap();
    fixture.devices = Fixture::new_manager(&fixture.dir);
    fixture.register();
    fixture.prepare("a", "c").await.unwrap();
    assert_eq!(fixture.calls(), ["prepare c", "prepare c"]);
}

#[tokio::test]
async fn device_is_reused_only_after_unprepare() {
    let mut fixture = Fixture::new();
    fixture.allocate("old", "d0", &["a"]);
    fixture.prepare("a", "old").await.unwrap();
    fixture.devices.plugins.deregister(&fixture.dir.path().join("sock"));
    assert_eq!(fixture.devices.release("a").await.unwrap_err().to_string(), "DRA driver x.io is not registered");
    fixture.allocate("new", "d0", &["b"]);
    assert!(fixture.prepare("b", "new").await.unwrap_err().ends_with("not yet unprepared for x/old"));
    fixture.register();
    fixture.devices.release("a").await.unwrap();
    fixture.prepare("b", "new").await.unwrap();
    assert_eq!(fixture.calls(), ["prepare old", "unprepare old", "prepare new"]);
}

#[tokio::test]
async fn hanging_or_failing_call_blocks_only_its_pod() {
    let mut fixture = Fixture::new();
    [("hangs", "a"), ("refused", "b"), ("fine", "c")]
        .iter()
        .for_each(|(claim, pod)| fixture.allocate(claim, claim, &[pod]));

    assert!(!fixture.devices.ensure_prepared(&pod("a", "hangs"), false, &fixture.cache, drop).unwrap());
    assert_eq!(
        fixture.prepare("b", "refused").await.unwrap_err(),
        "NodePrepareResources failed for ResourceClaim refused: too hot"
    );

    fixture.prepare("c", "fine").await.unwrap();
    fixture.devices.release("b").await.unwrap();
    assert_eq!(
        fixture.calls(),
        ["prepare refused", "prepare fine", "unprepare refused"],
        "a failed claim may be partly prepared"
    );
}

#[tokio::test]
async fn pod_started_before_dra_support_keeps_running() {
    let fixture = Fixture::new();
    let pod = pod("a", "absent");
    assert!(fixture.devices.ensure_prepared(&pod, false, &fixture.cache, drop).is_err());
    assert!(fixture.devices.ensure_prepared(&pod, true, &fixture.cache, drop).unwrap());
}

#[tokio::test]
async fn a_container_gets_the_edits_of_the_requests_that_it_names() {
    let mut fixture = Fixture::new();
    fixture.allocate("c", "d0", &["a"]);
    fixture.prepare("a", "c").await.unwrap();
    let all = container(json!([{"name": "d"}]));
    let second = container(json!([{"name": "d", "request": "two"}]));

    fixture.write_spec("run/broken.json", "{");
    let error = fixture.devices.edits("a", &all, Vec::new()).await.unwrap_err().to_string();
    assert!(
        error.contains("unresolvable CDI devices x.io/gpu=0") && error.contains("broken.json cannot be read"),
        "{error}"
    );

    let older = json!({"kind": "x.io/gpu", "devices": [{"name": "1", "containerEdits": {"env": ["OLD=1"]}}]});
    fixture.write_spec("etc/x.json", &older.to_string());
    fixture.write_spec(
        "run/x.yaml",
        "{cdiVersion: 0.6.0, kind: x.io/gpu, containerEdits: {env: [DRIVER=a=b]}, devices: [
            {name: '0', containerEdits: {deviceNodes: [{path: /dev/gpu0, hostPath: /dev/null, permissions: r}],
                hooks: [{hookName: createContainer, path: /bin/sh, args: [sh]}, {hookName: startContainer, path: /x}]}},
            {name: '1', containerEdits: {env: [GPU=1], mounts: [{hostPath: /lib, containerPath: /opt/lib, options: [ro]}]}}]}",
    );

    let edits = fixture.devices.edits("a", &all, Vec::new()).await.unwrap();
    assert_eq!(edits.env, [("DRIVER", "a=b"), ("GPU", "1")].map(|(name, value)| (name.to_owned(), value.to_owned())));
    assert_eq!(edits.devices, [BlockDevice { major: 1, minor: 3, read_only: true, character: true }]);

    let mounts: Vec<_> = edits
        .mounts
        .iter()
        .map(|mount| (mount.source.clone(), mount.target.to_str().unwrap(), mount.read_only))
        .collect();
    let bound = |path: &str| MountSource::Bind(path.into());
    assert_eq!(mounts, [(bound("/lib"), "/opt/lib", true)]);
    assert_eq!(edits.nodes[0].path.to_str(), Some("/dev/gpu0"));

    let hook = Hook { path: "/bin/sh".into(), args: vec!["sh".to_owned()], env: Vec::new(), timeout: Some(30) };
    assert_eq!(edits.hooks, [(HookStage::CreateContainer, hook)]);
    assert_eq!(edits.skipped, ["startContainer hooks"].into());

    let edits = fixture.devices.edits("a", &second, Vec::new()).await.unwrap();
    assert!(edits.devices.is_empty() && edits.env.len() == 2);
    assert_eq!(fixture.devices.edits("a", &container(json!([])), Vec::new()).await.unwrap(), Default::default());
}

#[tokio::test]
async fn invalid_hook_is_an_error() {
    let fixture = Fixture::new();
    let main = container(json!([]));
    let injection = device_plugin::Injection { cdi_ids: ["x.io/gpu=0".to_owned()].into(), ..Default::default() };

    for (name, path, expected) in [
        ("create", "/bin/sh", "is not an OCI hook"),
        ("createContainer", "sh", "hook path must be absolute"),
        ("createContainer", "/absent/hook", "/absent/hook: No such file"),
    ] {
        let edits = json!({"hooks": [{"hookName": name, "path": path}]});
        let spec = json!({"kind": "x.io/gpu", "devices": [{"name": "0", "containerEdits": edits}]});
        fixture.write_spec("run/x.json", &spec.to_string());

        let error = fixture.devices.edits("a", &main, vec![injection.clone()]).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn variables_of_the_container_override_those_of_a_device_plugin() {
    let variable = |value: &str| ("GPUS".to_owned(), value.to_owned());
    let injection = device_plugin::Injection { env: [variable("plugin")].into(), ..Default::default() };
    let mut spec = ContainerSpec { env: vec![variable("own")], ..ContainerSpec::default() };
    let fixture = Fixture::new();
    let edits = fixture.devices.edits("a", &container(json!([])), vec![injection]).await.unwrap();
    edits.apply(&mut spec, fixture.dir.path()).unwrap();
    assert_eq!(spec.env.last(), Some(&variable("own")));
    assert_eq!(spec.env.first(), Some(&variable("plugin")));
}

#[tokio::test]
async fn missing_source_of_a_plugin_mount_is_created() {
    let fixture = Fixture::new();
    let source = fixture.dir.path().join("absent/dir");
    let mounts = vec![(source.clone(), "/data".into(), false)];
    let injection = device_plugin::Injection { mounts, ..Default::default() };
    fixture.devices.edits("a", &container(json!([])), vec![injection]).await.unwrap();
    assert!(source.is_dir());
}

#[tokio::test(start_paused = true)]
async fn driver_is_reported_gone_only_after_grace_period() {
    let fixture = Fixture::new();
    let devices = Arc::clone(&fixture.devices);
    let (sender, mut receiver) = mpsc::unbounded_channel();
    tokio::spawn(async move { devices.plugins.report(move |names| sender.send(names).unwrap()).await });
    assert_eq!(receiver.recv().await.unwrap(), ["x.io"]);

    fixture.devices.plugins.deregister(&fixture.dir.path().join("sock"));
    tokio::time::sleep(std::time::Duration::from_secs(20)).await;
    fixture.register();
    assert_eq!(receiver.recv().await.unwrap(), ["x.io"]);

    fixture.devices.plugins.deregister(&fixture.dir.path().join("sock"));
    let mut names = receiver.recv().await.unwrap();
    while names == ["x.io"] {
        names = receiver.recv().await.unwrap();
    }
    assert_eq!(names, [""; 0]);

    fixture.register();
    assert_eq!(receiver.recv().await.unwrap(), ["x.io"]);
}
