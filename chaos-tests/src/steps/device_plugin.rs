//! Device plugins: a plugin written to the gRPC contract advertises cards, and containers get them with a CDI hook.

use super::BUSYBOX;
use super::dra_driver::DEVICE_NODE;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Context, Result, ensure};
use futures::stream::{BoxStream, StreamExt as _};
use raftsman_proto::device_plugin::device_plugin_server::{DevicePlugin, DevicePluginServer};
use raftsman_proto::device_plugin::registration_client::RegistrationClient;
use raftsman_proto::device_plugin::{
    AllocateRequest, AllocateResponse, CdiDevice, ContainerAllocateRequest, ContainerAllocateResponse, Device,
    DevicePluginOptions, DeviceSpec, Empty, ListAndWatchResponse, PreStartContainerRequest, PreferredAllocationRequest,
    PreferredAllocationResponse, RegisterRequest,
};
use raftsman_proto::pod_resources::v1::pod_resources_lister_client::PodResourcesListerClient;
use raftsman_proto::pod_resources::v1::{AllocatableResourcesRequest, GetPodResourcesRequest, ListPodResourcesRequest};
use raftsman_proto::pod_resources::v1alpha1::pod_resources_lister_client as v1alpha1;
use serde_json::json;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;
use tempfile::NamedTempFile;
use tokio::net::UnixListener;
use tokio::runtime::Runtime;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status};

const TIMEOUT: Duration = Duration::from_secs(60);
const NODE: &str = "n2";
const RESOURCE: &str = "e2e.example.com/card";
const SOCKET_NAME: &str = "cards.sock";
const CDI_SPEC_DIR: &str = "/var/run/cdi";

/// Finds the container's root as NVIDIA's hooks do, from the state on standard input, and writes a file there. `CARD` must be
/// unset: a container's variables, such as `LD_PRELOAD`, would let it run code in the hook.
const HOOK_SCRIPT: &str =
    r#"bundle=$(sed -n 's/.*"bundle":"\([^"]*\)".*/\1/p'); echo "linked$CARD" > "${bundle:?}/rootfs/hooked""#;

/// Has two healthy cards and an unhealthy one.
struct Plugin {
    cdi_id: String,
}

#[tonic::async_trait]
impl DevicePlugin for Plugin {
    type ListAndWatchStream = BoxStream<'static, Result<ListAndWatchResponse, Status>>;

    async fn get_device_plugin_options(&self, _: Request<Empty>) -> Result<Response<DevicePluginOptions>, Status> {
        Ok(Response::new(DevicePluginOptions::default()))
    }

    async fn list_and_watch(&self, _: Request<Empty>) -> Result<Response<Self::ListAndWatchStream>, Status> {
        let cards = [("broken", "Unhealthy"), ("left", "Healthy"), ("right", "Healthy")];
        let devices = cards.map(|(id, health)| Device { id: id.to_owned(), health: health.to_owned(), topology: None });
        let first = futures::stream::iter([Ok(ListAndWatchResponse { devices: devices.into() })]);
        Ok(Response::new(first.chain(futures::stream::pending()).boxed()))
    }

    async fn get_preferred_allocation(
        &self,
        _: Request<PreferredAllocationRequest>,
    ) -> Result<Response<PreferredAllocationResponse>, Status> {
        Err(Status::unimplemented("not in the plugin's options"))
    }

    async fn allocate(&self, request: Request<AllocateRequest>) -> Result<Response<AllocateResponse>, Status> {
        let respond = |container: ContainerAllocateRequest| ContainerAllocateResponse {
            envs: [("CARD".to_owned(), container.device_ids.join(","))].into(),
            devices: vec![DeviceSpec {
                container_path: "/dev/card".to_owned(),
                host_path: DEVICE_NODE.to_owned(),
                permissions: "rw".to_owned(),
            }],
            cdi_devices: vec![CdiDevice { name: self.cdi_id.clone() }],
            ..ContainerAllocateResponse::default()
        };
        let container_responses = request.into_inner().container_requests.into_iter().map(respond).collect();
        Ok(Response::new(AllocateResponse { container_responses }))
    }

    async fn pre_start_container(&self, _: Request<PreStartContainerRequest>) -> Result<Response<Empty>, Status> {
        Err(Status::unimplemented("not in the plugin's options"))
    }
}

/// The plugin's side of one node. The plugin stops and its CDI spec is removed when this is dropped.
struct PluginHost {
    runtime: Runtime,
    kubelet: PathBuf,
    cdi_id: String,
    _cdi_spec: NamedTempFile,
}

impl PluginHost {
    fn new(c: &Cluster) -> Result<Self> {
        // Clusters on one machine share the CDI directory.
        let name = format!("hook-{}", std::process::id());
        let hook = json!({ "hookName": "createContainer", "path": "/bin/sh", "args": ["sh", "-c", HOOK_SCRIPT] });
        let devices = json!([{ "name": name, "containerEdits": { "hooks": [hook] } }]);
        fs::create_dir_all(CDI_SPEC_DIR)?;
        let spec = tempfile::Builder::new().prefix("raftsman-e2e-").suffix(".json").tempfile_in(CDI_SPEC_DIR)?;
        fs::write(spec.path(), json!({ "cdiVersion": "0.6.0", "kind": RESOURCE, "devices": devices }).to_string())?;
        let kubelet = c.dir().join(NODE).join("kubelet");
        let cdi_id = format!("{RESOURCE}={name}");
        Ok(Self { runtime: Runtime::new()?, kubelet, cdi_id, _cdi_spec: spec })
    }

    fn socket(&self) -> PathBuf {
        self.kubelet.join("device-plugins").join(SOCKET_NAME)
    }

    async fn connect(&self, dir: &str) -> Result<Channel> {
        let socket = self.kubelet.join(dir).join("kubelet.sock");
        let endpoint = Endpoint::from_shared(format!("unix://{}", socket.display()))?;
        endpoint.connect().await.with_context(|| socket.display().to_string())
    }

    fn serve_and_register(&self, c: &Cluster) -> Result<()> {
        c.wait("the node accepts registrations", TIMEOUT, || {
            self.runtime.block_on(self.connect("device-plugins")).map(|_| true)
        })?;

        self.runtime.block_on(async {
            let _ = fs::remove_file(self.socket());
            let incoming = UnixListenerStream::new(UnixListener::bind(self.socket())?);
            let service = DevicePluginServer::new(Plugin { cdi_id: self.cdi_id.clone() });
            tokio::spawn(Server::builder().add_service(service).serve_with_incoming(incoming));

            let [version, endpoint, resource_name] = ["v1beta1", SOCKET_NAME, RESOURCE].map(str::to_owned);
            let mut node = RegistrationClient::new(self.connect("device-plugins").await?);
            node.register(RegisterRequest { version, endpoint, resource_name }).await?;
            anyhow::Ok(())
        })
    }

    /// `POD/CONTAINER=CARD` for each card in use, according to the pod resources API.
    fn cards_in_use(&self) -> Result<Vec<String>> {
        let pods = self.runtime.block_on(async {
            let channel = self.connect("pod-resources").await?;
            let mut node = PodResourcesListerClient::new(channel.clone());
            let allocatable = node.get_allocatable_resources(AllocatableResourcesRequest {}).await?.into_inner();
            ensure!(allocatable.devices.len() == 2, "allocatable are {allocatable:?}");

            let mut pods = Vec::new();
            let mut old_node = v1alpha1::PodResourcesListerClient::new(channel);
            let listed = node.list(ListPodResourcesRequest {}).await?.into_inner().pod_resources;
            let listed_by_old = old_node.list(ListPodResourcesRequest {}).await?.into_inner().pod_resources;
            for pod in listed.into_iter().filter(|pod| pod.name.starts_with("card-")) {
                let request =
                    GetPodResourcesRequest { pod_name: pod.name.clone(), pod_namespace: pod.namespace.clone() };
                let fetched = node.get(request).await?.into_inner().pod_resources;
                ensure!(fetched.as_ref() == Some(&pod) && listed_by_old.contains(&pod), "the calls differ on {pod:?}");
                pods.push(pod);
            }

            anyhow::Ok(pods)
        })?;

        let mut cards = Vec::new();
        for pod in pods {
            for container in &pod.containers {
                let ids = container.devices.iter().flat_map(|devices| &devices.device_ids);
                cards.extend(ids.map(|id| format!("{}/{}={id}", pod.name, container.name)));
            }
        }

        cards.sort();
        Ok(cards)
    }
}

/// With an empty `node`, the pod is scheduled.
fn consumer_pod(name: &str, node: &str) -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: {name}, labels: {{app: plugin-cards}}}}
spec:
  nodeName: {node}
  terminationGracePeriodSeconds: 0
  containers:
  - {{name: with, image: "{BUSYBOX}", command: [sleep, "600"], resources: {{limits: {{{RESOURCE}: 1}}}}}}
  - {{name: without, image: "{BUSYBOX}", command: [sleep, "600"]}}
"#
    )
}

/// Two pods get different cards, with an agent restart between them. A third gets the card of a deleted pod.
pub fn allocation(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let sh =
        |pod: &str, container: &str, script: &str| c.kubectl(&["exec", pod, "-c", container, "--", "sh", "-c", script]);
    let card_of = |pod: &str| -> Result<String> {
        c.k(&format!("wait --for=condition=Ready pod/{pod} --timeout=60s"))?;
        Ok(sh(pod, "with", "echo $CARD")?.ok()?.trim().to_owned())
    };
    let wait_for_resource = |list: &str, expected: &str| {
        let path = format!(".status.{list}.{}", RESOURCE.replace('.', r"\."));
        c.wait(&format!("the node's {list} is {expected}"), TIMEOUT, || {
            Ok(c.field(&format!("node {NODE}"), &path)? == expected)
        })
    };
    let host = PluginHost::new(c)?;
    host.serve_and_register(c)?;
    wait_for_resource("capacity", "3")?;
    wait_for_resource("allocatable", "2")?;
    c.apply(&consumer_pod("card-1", ""))?;
    ensure!(card_of("card-1")? == "left", "the first pod did not get the first healthy card");
    let hooked = sh("card-1", "with", "test -c /dev/card && true < /dev/card && cat /hooked")?.ok()?;
    ensure!(hooked.trim() == "linked", "the CDI hook wrote {hooked:?}");
    sh("card-1", "without", r#"[ -z "$CARD" ] && [ ! -e /dev/card ] && [ ! -e /hooked ]"#)?.ok()?;

    c.kill_process(NODE)?;
    c.host("start", NODE)?;
    c.wait("the agent removes the plugin's socket", TIMEOUT, || Ok(!host.socket().exists()))?;
    wait_for_resource("allocatable", "0")?;
    c.apply(&consumer_pod("card-2", NODE))?;
    c.wait("a pod that is bound meanwhile waits for the plugin", TIMEOUT, || {
        Ok(c.field("pod card-2", ".status.containerStatuses[*].state.waiting.message")?.contains("not registered"))
    })?;
    host.serve_and_register(c)?;
    wait_for_resource("allocatable", "2")?;
    ensure!(card_of("card-2")? == "right", "the second pod did not get the free card");
    let cards = host.cards_in_use()?;
    ensure!(cards == ["card-1/with=left", "card-2/with=right"], "the pod resources API lists {cards:?}");

    c.k("delete pod card-1 --timeout=60s")?;
    c.apply(&consumer_pod("card-3", ""))?;
    ensure!(card_of("card-3")? == "left", "the third pod did not get the released card");
    c.k("delete pod -l app=plugin-cards --timeout=60s")?;
    drop(host);
    wait_for_resource("allocatable", "0").map(drop)
}
