use super::DevicePluginManager;
use super::registration::RegistrationService;
use futures::stream::{BoxStream, StreamExt as _};
use k8s_openapi::api::core::v1::{Node, Pod};
use parking_lot::Mutex;
use raftsman_node_objects::pod::Containers;
use raftsman_proto::device_plugin::device_plugin_server::{DevicePlugin, DevicePluginServer};
use raftsman_proto::device_plugin::registration_server::Registration as _;
use raftsman_proto::device_plugin::{
    AllocateRequest, AllocateResponse, CdiDevice, ContainerAllocateResponse, ContainerPreferredAllocationResponse,
    Device, DevicePluginOptions, Empty, ListAndWatchResponse, Mount, PreStartContainerRequest,
    PreferredAllocationRequest, PreferredAllocationResponse, RegisterRequest,
};
use raftsman_proto::registration::PluginInfo;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio_stream::wrappers::{UnixListenerStream, WatchStream};
use tonic::transport::Server;
use tonic::{Request, Response, Status};

const RESOURCE: &str = "x.io/gpu";

/// Lists devices until its sender is dropped. Prefers `c`, and a device that does not exist. Fails to allocate `broken`.
#[derive(Clone)]
struct FakePlugin {
    devices: watch::Receiver<Vec<Device>>,
    needs_pre_start: bool,
    calls: Arc<Mutex<Vec<String>>>,
}

#[tonic::async_trait]
impl DevicePlugin for FakePlugin {
    type ListAndWatchStream = BoxStream<'static, Result<ListAndWatchResponse, Status>>;

    async fn get_device_plugin_options(&self, _: Request<Empty>) -> Result<Response<DevicePluginOptions>, Status> {
        let pre_start_required = self.needs_pre_start;
        Ok(Response::new(DevicePluginOptions { pre_start_required, get_preferred_allocation_available: true }))
    }

    async fn list_and_watch(&self, _: Request<Empty>) -> Result<Response<Self::ListAndWatchStream>, Status> {
        let lists = WatchStream::new(self.devices.clone()).map(|devices| ListAndWatchResponse { devices });
        Ok(Response::new(lists.map(Ok).boxed()))
    }

    async fn get_preferred_allocation(
        &self,
        _: Request<PreferredAllocationRequest>,
    ) -> Result<Response<PreferredAllocationResponse>, Status> {
        let preferred = ContainerPreferredAllocationResponse { device_ids: vec!["absent".to_owned(), "c".to_owned()] };
        Ok(Response::new(PreferredAllocationResponse { container_responses: vec![preferred] }))
    }

    async fn allocate(&self, request: Request<AllocateRequest>) -> Result<Response<AllocateResponse>, Status> {
        let ids = request.into_inner().container_requests.remove(0).device_ids.join(",");
        if ids == "broken" {
            return Err(Status::internal("too hot"));
        }

        self.calls.lock().push(format!("allocate {ids}"));
        let host_path = "/var/lib/kubelet/shared".to_owned();
        let container_path = "/shared".to_owned();
        let annotations = [("cdi.k8s.io/x", "x.io/gpu=1,x.io/gpu=2"), ("other", "x.io/gpu=3")];

        let response = ContainerAllocateResponse {
            envs: [("GPUS".to_owned(), ids)].into(),
            mounts: vec![Mount { host_path, container_path, read_only: true }],
            annotations: annotations.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            cdi_devices: vec![CdiDevice { name: "x.io/gpu=0".to_owned() }],
            devices: Vec::new(),
        };
        Ok(Response::new(AllocateResponse { container_responses: vec![response] }))
    }

    async fn pre_start_container(&self, request: Request<PreStartContainerRequest>) -> Result<Response<Empty>, Status> {
        self.calls.lock().push(format!("pre-start {}", request.into_inner().device_ids.join(",")));
        Ok(Response::new(Empty {}))
    }
}

/// An ID that starts with `!` is unhealthy.
fn devices(ids: &[&str]) -> Vec<Device> {
    let device = |id: &&str| Device {
        id: id.trim_start_matches('!').to_owned(),
        health: if id.starts_with('!') { "Unhealthy" } else { "Healthy" }.to_owned(),
        topology: None,
    };
    ids.iter().map(device).collect()
}

fn container(name: &str, count: u32) -> Value {
    json!({"name": name, "resources": {"limits": {RESOURCE: count.to_string(), "y.io/license": "1", "cpu": "1"}}})
}

fn pod(spec: Value) -> Pod {
    serde_json::from_value(json!({ "spec": spec })).unwrap()
}

struct Fixture {
    dir: TempDir,
    manager: Arc<DevicePluginManager>,
    calls: Arc<Mutex<Vec<String>>>,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("device-plugins")).unwrap();
        let manager = Arc::new(DevicePluginManager::new(dir.path(), "first".to_owned()));
        Self { dir, manager, calls: Arc::default() }
    }

    fn restart(&mut self, boot: &str) {
        self.manager = Arc::new(DevicePluginManager::new(self.dir.path(), boot.to_owned()));
    }

    fn listen(&self, socket: &str, ids: &[&str], needs_pre_start: bool) -> watch::Sender<Vec<Device>> {
        let (sender, receiver) = watch::channel(devices(ids));
        let plugin = FakePlugin { devices: receiver, needs_pre_start, calls: Arc::clone(&self.calls) };
        let incoming = UnixListenerStream::new(UnixListener::bind(self.manager.dir.join(socket)).unwrap());
        tokio::spawn(Server::builder().add_service(DevicePluginServer::new(plugin)).serve_with_incoming(incoming));
        sender
    }

    async fn register(&self, version: &str, endpoint: &str, resource: &str) -> Result<(), String> {
        let [version, endpoint, resource_name] = [version, endpoint, resource].map(str::to_owned);
        let service = RegistrationService(Arc::clone(&self.manager));
        let result = service.register(Request::new(RegisterRequest { version, endpoint, resource_name })).await;
        result.map(drop).map_err(|status| status.message().to_owned())
    }

    /// Starts and registers a plugin whose devices are all healthy.
    async fn start(&self, socket: &str, ids: &[&str], needs_pre_start: bool) -> watch::Sender<Vec<Device>> {
        let sender = self.listen(socket, ids, needs_pre_start);
        self.register("v1beta1", socket, RESOURCE).await.unwrap();
        self.wait_for(&format!("{0} of {0}", ids.len())).await;
        sender
    }

    /// `ALLOCATABLE of CAPACITY`.
    fn advertised(&self) -> String {
        let mut node = Node::default();
        self.manager.set_node_resources(&mut node);
        let status = node.status.unwrap();
        format!("{} of {}", status.allocatable.unwrap()[RESOURCE].0, status.capacity.unwrap()[RESOURCE].0)
    }

    async fn wait_for(&self, expected: &str) {
        let mut changes = self.manager.subscribe();
        while self.advertised() != expected {
            let changed = tokio::time::timeout(Duration::from_secs(60), changes.changed()).await;
            assert!(changed.is_ok(), "advertised {}, expected {expected}", self.advertised());
        }
    }

    /// Returns the IDs that the container gets.
    async fn prepare_in(&self, uid: &str, pod: &Pod, name: &str) -> Result<String, String> {
        let (_, container) = Containers::find(pod, name).unwrap();
        let injections = self.manager.prepare(uid, pod, container).await.map_err(|error| error.to_string())?;
        Ok(injections.iter().map(|injection| injection.env["GPUS"].as_str()).collect())
    }

    async fn prepare(&self, uid: &str, count: u32) -> Result<String, String> {
        self.prepare_in(uid, &pod(json!({"containers": [container("main", count)]})), "main").await
    }
}

#[tokio::test]
async fn capacity_follows_health_and_disconnection() {
    let fixture = Fixture::new();
    let plugin = fixture.start("gpu.sock", &["a", "b"], false).await;
    plugin.send_replace(devices(&["!a", "b", "b"]));
    fixture.wait_for("1 of 2").await;
    assert_eq!(fixture.prepare("p", 1).await.unwrap(), "b");
    drop(plugin);
    fixture.wait_for("0 of 2").await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(301)).await;
    assert_eq!(fixture.advertised(), "0 of 0");
}

#[tokio::test]
async fn device_has_one_holder_until_released() {
    let fixture = Fixture::new();
    let _plugin = fixture.start("gpu.sock", &["a", "b", "c"], false).await;
    let (first, second) = tokio::join!(fixture.prepare("p", 1), fixture.prepare("q", 2));
    assert_eq!([first.unwrap(), second.unwrap()], ["c", "a,b"]);
    let error = fixture.prepare("r", 1).await.unwrap_err();
    assert_eq!(error, "device plugin for x.io/gpu: too few healthy devices are free: requested 1, available 0");
    assert_eq!(fixture.prepare("r", 0).await.unwrap(), "");
    let changes = fixture.manager.subscribe();
    fixture.manager.release(|pod| pod == "q");
    assert!(changes.has_changed().unwrap());
    assert_eq!(fixture.prepare("r", 1).await.unwrap(), "a");
}

#[tokio::test]
async fn devices_of_init_containers_are_reused_but_not_those_of_sidecars() {
    let fixture = Fixture::new();
    let _plugin = fixture.start("gpu.sock", &["a", "b", "d"], false).await;
    let mut sidecar = container("sidecar", 1);
    sidecar["restartPolicy"] = json!("Always");
    let pod = pod(json!({"initContainers": [container("init", 2), sidecar], "containers": [container("main", 2)]}));
    assert_eq!(fixture.prepare_in("p", &pod, "init").await.unwrap(), "a,b");
    assert!(fixture.prepare("other", 2).await.is_err());
    assert_eq!(fixture.prepare_in("p", &pod, "sidecar").await.unwrap(), "a");
    assert_eq!(fixture.prepare_in("p", &pod, "main").await.unwrap(), "b,d");
}

#[tokio::test]
async fn allocation_survives_an_agent_restart_but_not_a_reboot() {
    let mut fixture = Fixture::new();
    let _plugin = fixture.start("gpu.sock", &["a", "b"], false).await;
    assert_eq!(fixture.prepare("p", 1).await.unwrap(), "a");
    fixture.restart("first");
    assert_eq!(fixture.advertised(), "0 of 0");
    assert_eq!(fixture.prepare("p", 1).await.unwrap(), "a", "a container restarts without its plugin");
    assert!(fixture.prepare("q", 1).await.unwrap_err().contains("not registered"));
    let _plugin = fixture.start("again.sock", &["a", "b"], false).await;
    assert_eq!(fixture.prepare("q", 1).await.unwrap(), "b");
    fixture.restart("second");
    assert!(fixture.prepare("p", 1).await.unwrap_err().contains("not registered"));
}

#[tokio::test]
async fn unreadable_checkpoint_is_kept_and_blocks_allocation() {
    let mut fixture = Fixture::new();
    let checkpoint = fixture.manager.dir.join("raftsman_checkpoint");
    std::fs::write(&checkpoint, "{").unwrap();
    fixture.restart("first");
    let _plugin = fixture.listen("gpu.sock", &["a"], false);
    let registration = fixture.register("v1beta1", "gpu.sock", RESOURCE).await.unwrap_err();
    for error in [registration, fixture.prepare("p", 1).await.unwrap_err()] {
        assert!(error.contains("cannot read which devices are in use"), "{error}");
    }
    assert_eq!(std::fs::read_to_string(checkpoint).unwrap(), "{");
}

#[tokio::test]
async fn pre_start_is_called_for_each_start_and_allocate_once() {
    let fixture = Fixture::new();
    let _plugin = fixture.start("gpu.sock", &["a"], true).await;
    let pod = pod(json!({"containers": [container("main", 1)]}));
    let main = &pod.spec.as_ref().unwrap().containers[0];
    fixture.manager.prepare("p", &pod, main).await.unwrap();
    let injection = fixture.manager.prepare("p", &pod, main).await.unwrap().remove(0);
    assert_eq!(*fixture.calls.lock(), ["allocate a", "pre-start a", "pre-start a"]);
    assert_eq!(injection.mounts, [(fixture.dir.path().join("shared"), PathBuf::from("/shared"), true)]);
    assert_eq!(Vec::from_iter(injection.cdi_ids), ["x.io/gpu=0", "x.io/gpu=1", "x.io/gpu=2"]);
}

#[tokio::test]
async fn failed_allocation_holds_no_device() {
    let fixture = Fixture::new();
    let _plugin = fixture.start("gpu.sock", &["broken"], false).await;
    assert!(fixture.prepare("p", 1).await.unwrap_err().ends_with("too hot"));
    assert!(!fixture.manager.has_devices("p"));
}

#[tokio::test]
async fn plugin_in_the_registry_directory_replaces_another_and_ends_with_its_socket() {
    let fixture = Fixture::new();
    let old = fixture.start("old.sock", &["a"], false).await;
    let _new = fixture.listen("new.sock", &["a", "b"], false);

    let supported_versions = vec!["v1beta1".to_owned()];
    let info = PluginInfo { name: RESOURCE.to_owned(), supported_versions, ..PluginInfo::default() };
    let socket = fixture.manager.dir.join("new.sock");
    fixture.manager.register(&socket, &info, &socket).await.unwrap();
    drop(old);
    fixture.wait_for("2 of 2").await;

    fixture.manager.deregister(Path::new("another.sock"));
    assert_eq!(fixture.prepare("p", 2).await.unwrap(), "a,b");

    fixture.manager.deregister(&socket);
    assert_eq!(fixture.advertised(), "0 of 2");
}

#[tokio::test]
async fn invalid_registration_is_rejected() {
    let fixture = Fixture::new();
    let _plugin = fixture.listen("gpu.sock", &["a"], false);
    let absolute = fixture.manager.dir.join("gpu.sock");

    for (version, endpoint, resource, expected) in [
        ("v1alpha", "gpu.sock", RESOURCE, "this node needs v1beta1"),
        ("v1beta1", "gpu.sock", "cpu", "is not DOMAIN/NAME"),
        ("v1beta1", "gpu.sock", "kubernetes.io/gpu", "is not DOMAIN/NAME"),
        ("v1beta1", "gpu.sock", "x.io/a b", "is not DOMAIN/NAME"),
        ("v1beta1", "", RESOURCE, "is not the name of a socket"),
        ("v1beta1", "../device-plugins/gpu.sock", RESOURCE, "is not the name of a socket"),
        ("v1beta1", absolute.to_str().unwrap(), RESOURCE, "is not the name of a socket"),
    ] {
        let error = fixture.register(version, endpoint, resource).await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }

    assert!(fixture.manager.state.lock().resources.is_empty());
}
