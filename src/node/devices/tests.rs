#![allow(clippy::unwrap_used)]

use super::*;
use crate::world::World;
use k8s_openapi::api::core::v1::{Container, Pod};
use parking_lot::Mutex;
use raftsman_proto::dra::{v1, v1beta1};
use raftsman_proto::registration::PluginInfo;
use raftsman_runtime::border::{BlockDevice, MountSource};
use serde_json::{Value, json};
use std::fs;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::{Endpoint, Server};
use tonic::{Request, Response, Status};

/// Tells of each call. It never answers for a claim called `hangs`, and refuses one called `refused`.
#[derive(Clone, Default)]
struct Fake(Arc<Mutex<Vec<String>>>);

/// It serves the older name: the end-to-end step has a driver with the newer one.
#[tonic::async_trait]
impl v1beta1::dra_plugin_server::DraPlugin for Fake {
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
        let answer =
            v1::NodePrepareResourceResponse { devices: vec![device("one", "0"), device("two/small", "1")], error };
        Ok(Response::new(v1::NodePrepareResourcesResponse { claims: [(claim.uid, answer)].into() }))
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

struct Machine {
    dir: TempDir,
    fake: Fake,
    world: World,
    devices: Arc<Devices>,
}

fn pod(uid: &str, claim: &str) -> Pod {
    let spec = json!({"containers": [], "resourceClaims": [{"name": "d", "resourceClaimName": claim}]});
    serde_json::from_value(json!({"metadata": {"name": uid, "namespace": "x", "uid": uid}, "spec": spec})).unwrap()
}

fn container(claims: Value) -> Container {
    serde_json::from_value(json!({"name": "c", "resources": {"claims": claims}})).unwrap()
}

impl Machine {
    fn new() -> Self {
        let (dir, fake) = (TempDir::new().unwrap(), Fake::default());
        let incoming = UnixListenerStream::new(UnixListener::bind(dir.path().join("sock")).unwrap());
        let service = v1beta1::dra_plugin_server::DraPluginServer::new(fake.clone());
        tokio::spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
        let machine = Self { devices: Self::agent(&dir), dir, fake, world: World::default() };
        machine.register();
        machine
    }

    fn agent(dir: &TempDir) -> Arc<Devices> {
        Arc::new(Devices::with_specs(dir.path(), vec![dir.path().join("etc"), dir.path().join("run")]))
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

    /// A claim has a device, and is for these pods.
    fn allocate(&mut self, name: &str, device: &str, pods: &[&str]) {
        let users: Vec<Value> = pods.iter().map(|pod| json!({"resource": "pods", "name": pod, "uid": pod})).collect();
        let results = json!([{"request": "one", "driver": "x.io", "pool": "p", "device": device}]);
        let claim = json!({
            "metadata": {"name": name, "namespace": "x", "uid": format!("uid-{name}")}, "spec": {},
            "status": {"reservedFor": users, "allocation": {"devices": {"results": results}}},
        });
        self.world
            .put(raftsman_api::devices::CLAIMS, &("x".to_owned(), name.to_owned()), claim.to_string().as_bytes())
            .unwrap();
    }

    async fn prepare(&self, uid: &str, claim: &str) -> Result<(), String> {
        let (done, mut heard) = mpsc::unbounded_channel();
        match self.devices.want(&pod(uid, claim), false, &self.world, move |result| done.send(result).unwrap()) {
            Ok(false) => heard.recv().await.unwrap(),
            ready => ready.map(drop),
        }
        .map_err(|error| error.0)
    }

    fn calls(&self) -> Vec<String> {
        std::mem::take(&mut self.fake.0.lock())
    }

    fn spec(&self, file: &str, text: &str) {
        let path = self.dir.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
}

#[tokio::test]
async fn a_claim_is_prepared_for_its_first_pod_and_taken_back_after_its_last_also_by_the_next_agent() {
    let mut machine = Machine::new();
    machine.allocate("c", "d0", &["a", "b"]);
    assert!(machine.prepare("stranger", "c").await.unwrap_err().contains("is not allowed to use ResourceClaim c"));
    machine.prepare("a", "c").await.unwrap();
    machine.prepare("b", "c").await.unwrap();
    machine.devices = Machine::agent(&machine.dir);
    machine.prepare("a", "c").await.unwrap(); // What is prepared needs no driver.
    machine.devices.give_back("a").await.unwrap();
    assert_eq!(machine.calls(), ["prepare c"]);
    machine.register();
    machine.devices.give_back("b").await.unwrap();
    assert_eq!(machine.calls(), ["unprepare c"]);
    assert_eq!(fs::read_dir(machine.dir.path().join("device_claims")).unwrap().count(), 0);
}

#[tokio::test]
async fn what_was_prepared_before_the_machine_started_is_prepared_again() {
    let mut machine = Machine::new();
    machine.allocate("c", "d0", &["a"]);
    machine.prepare("a", "c").await.unwrap();
    let path = machine.dir.path().join("device_claims/a.json");
    let mut record: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    record["boot"] = "an earlier one".into();
    fs::write(path, record.to_string()).unwrap();
    machine.devices = Machine::agent(&machine.dir);
    machine.register();
    machine.prepare("a", "c").await.unwrap();
    assert_eq!(machine.calls(), ["prepare c", "prepare c"]);
}

#[tokio::test]
async fn a_device_goes_to_the_next_claim_only_when_its_driver_has_taken_it_back() {
    let mut machine = Machine::new();
    machine.allocate("old", "d0", &["a"]);
    machine.prepare("a", "old").await.unwrap();
    machine.devices.plugins.forget(&machine.dir.path().join("sock"));
    assert_eq!(machine.devices.give_back("a").await.unwrap_err().0, "DRA driver x.io is not registered");
    machine.allocate("new", "d0", &["b"]);
    assert!(machine.prepare("b", "new").await.unwrap_err().ends_with("not yet taken back from x/old"));
    machine.register();
    machine.devices.give_back("a").await.unwrap();
    machine.prepare("b", "new").await.unwrap();
    assert_eq!(machine.calls(), ["prepare old", "unprepare old", "prepare new"]);
}

#[tokio::test]
async fn a_call_that_hangs_or_fails_holds_up_its_own_pod_only() {
    let mut machine = Machine::new();
    [("hangs", "a"), ("refused", "b"), ("fine", "c")]
        .iter()
        .for_each(|(claim, pod)| machine.allocate(claim, claim, &[pod]));
    assert_eq!(machine.devices.want(&pod("a", "hangs"), false, &machine.world, drop), Ok(false));
    assert_eq!(
        machine.prepare("b", "refused").await.unwrap_err(),
        "NodePrepareResources failed for ResourceClaim refused: too hot"
    );
    machine.prepare("c", "fine").await.unwrap();
    machine.devices.give_back("b").await.unwrap();
    assert_eq!(
        machine.calls(),
        ["prepare refused", "prepare fine", "unprepare refused"],
        "half of it may have been done"
    );
}

#[tokio::test]
async fn a_pod_that_runs_since_before_there_were_devices_goes_on() {
    let (machine, pod) = (Machine::new(), pod("a", "absent"));
    assert!(machine.devices.want(&pod, false, &machine.world, drop).is_err());
    assert_eq!(machine.devices.want(&pod, true, &machine.world, drop), Ok(true));
}

#[tokio::test]
async fn a_container_gets_the_edits_of_the_requests_that_it_names() {
    let mut machine = Machine::new();
    machine.allocate("c", "d0", &["a"]);
    machine.prepare("a", "c").await.unwrap();
    let (all, second) = (container(json!([{"name": "d"}])), container(json!([{"name": "d", "request": "two"}])));
    machine.spec("run/broken.json", "{");
    let missed = machine.devices.edits("a", &all).await.unwrap_err().0;
    assert!(
        missed.contains("unresolvable CDI devices x.io/gpu=0") && missed.contains("broken.json cannot be read"),
        "{missed}"
    );
    let older = json!({"kind": "x.io/gpu", "devices": [{"name": "1", "containerEdits": {"env": ["OLD=1"]}}]});
    machine.spec("etc/x.json", &older.to_string());
    machine.spec(
        "run/x.yaml",
        "{cdiVersion: 0.6.0, kind: x.io/gpu, containerEdits: {env: [DRIVER=a=b]}, devices: [
            {name: '0', containerEdits: {deviceNodes: [{path: /dev/gpu0, hostPath: /dev/null, permissions: r}], hooks: [{}]}},
            {name: '1', containerEdits: {env: [GPU=1], mounts: [{hostPath: /lib, containerPath: /opt/lib, options: [ro]}]}}]}",
    );
    let edits = machine.devices.edits("a", &all).await.unwrap();
    assert_eq!(edits.env, [("DRIVER", "a=b"), ("GPU", "1")].map(|(name, value)| (name.to_owned(), value.to_owned())));
    assert_eq!(edits.devices, [BlockDevice { major: 1, minor: 3, read_only: true, character: true }]);
    let mounts: Vec<_> =
        edits.mounts.iter().map(|one| (one.source.clone(), one.target.to_str().unwrap(), one.read_only)).collect();
    let bound = |path: &str| MountSource::Bind(path.into());
    assert_eq!(mounts, [(bound("/dev/null"), "/dev/gpu0", false), (bound("/lib"), "/opt/lib", true)]);
    assert_eq!(edits.skipped, ["hooks"].into());
    let edits = machine.devices.edits("a", &second).await.unwrap();
    assert!(edits.devices.is_empty() && edits.env.len() == 2);
    assert_eq!(machine.devices.edits("a", &container(json!([]))).await.unwrap(), Default::default());
}

#[tokio::test(start_paused = true)]
async fn the_masters_hear_that_a_driver_is_gone_only_when_it_stays_away() {
    let machine = Machine::new();
    let (devices, (tell, mut heard)) = (Arc::clone(&machine.devices), mpsc::unbounded_channel());
    tokio::spawn(async move { devices.plugins.report(move |names| tell.send(names).unwrap()).await });
    assert_eq!(heard.recv().await.unwrap(), ["x.io"]);
    machine.devices.plugins.forget(&machine.dir.path().join("sock"));
    tokio::time::sleep(std::time::Duration::from_secs(20)).await;
    machine.register();
    assert_eq!(heard.recv().await.unwrap(), ["x.io"]);
    machine.devices.plugins.forget(&machine.dir.path().join("sock"));
    let mut names = heard.recv().await.unwrap();
    while names == ["x.io"] {
        names = heard.recv().await.unwrap();
    }
    assert_eq!(names, [""; 0]);
    machine.register();
    assert_eq!(heard.recv().await.unwrap(), ["x.io"]);
}
