//! The fields that simulated nodes read from pods, and the objects that they report.

use serde::Deserialize;
use serde_json::{Value, json};
use std::net::Ipv4Addr;

const FIRST_NODE_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 64, 0, 1);
const FIRST_POD_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 128, 0, 2);
const ADDRESSES_PER_NODE: u32 = 250;
/// The lifetime that admission gives a pod's projected token.
pub(super) const TOKEN_SECONDS: i64 = 3607;

pub(crate) fn name(number: u32) -> String {
    format!("node-{number}")
}

/// The inverse of [`name`].
pub(super) fn number(name: &str) -> Option<u32> {
    name.strip_prefix("node-")?.parse().ok()
}

/// A loopback address for each node.
pub(super) fn address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(FIRST_NODE_ADDRESS) + number)
}

fn now() -> String {
    raftsman_apimachinery::time::format_seconds(jiff::Timestamp::now())
}

/// A ready Node with the fields that an agent reports.
pub(super) fn node(number: u32, port: u16) -> Value {
    let name = name(number);
    let now = now();
    let id = format!("{number:032x}");
    let resources = json!({ "cpu": "16", "memory": "64Gi", "ephemeral-storage": "200Gi", "pods": "110" });

    let conditions = [
        ("MemoryPressure", "False", "KubeletHasSufficientMemory", "the node has sufficient memory available"),
        ("DiskPressure", "False", "KubeletHasNoDiskPressure", "the node has no disk pressure"),
        ("PIDPressure", "False", "KubeletHasSufficientPID", "the node has sufficient PID available"),
        ("Ready", "True", "KubeletReady", "the agent is posting ready status"),
    ];
    let conditions = conditions.map(|(kind, status, reason, message)| {
        json!({
            "type": kind, "status": status, "reason": reason, "message": message,
            "lastHeartbeatTime": now, "lastTransitionTime": now,
        })
    });

    let labels = json!({
        "kubernetes.io/hostname": name,
        "kubernetes.io/os": "linux",
        "kubernetes.io/arch": "amd64",
        "topology.kubernetes.io/zone": format!("zone-{}", number % 3),
    });

    let version = raftsman_api::version::GIT_VERSION;
    let info = json!({
        "architecture": "amd64", "operatingSystem": "linux", "osImage": "simulated", "kernelVersion": "6.1.0",
        "bootID": id, "machineID": id, "systemUUID": id,
        "containerRuntimeVersion": "simulated://1", "kubeletVersion": version, "kubeProxyVersion": version,
    });
    let status = json!({
        "addresses": [{ "type": "InternalIP", "address": address(number) }, { "type": "Hostname", "address": name }],
        "capacity": resources,
        "allocatable": resources,
        "conditions": conditions,
        "daemonEndpoints": { "kubeletEndpoint": { "Port": port } },
        "nodeInfo": info,
    });

    json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": name, "labels": labels }, "status": status })
}

/// The fields of a pod that its node needs. Everything else is skipped without being allocated.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Pod {
    pub(super) metadata: Metadata,
    pub(super) spec: Spec,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) resource_version: String,
    pub(super) deletion_timestamp: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Spec {
    pub(super) node_name: String,
    containers: Vec<Container>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Container {
    name: String,
    image: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Waiting for its token.
    Creating,
    Running,
    Stopped,
}

/// A pod on a simulated node.
#[derive(Debug, Clone)]
pub(super) struct LocalPod {
    pub(super) pod: Pod,
    pub(super) stage: Stage,
    host: Ipv4Addr,
    address: Ipv4Addr,
    /// When the node first saw the pod.
    since: String,
}

impl LocalPod {
    /// `serial` counts the pods that the node has had, and selects the address.
    pub(super) fn new(pod: Pod, node: u32, serial: u32) -> Self {
        let pod_address = Ipv4Addr::from(u32::from(FIRST_POD_ADDRESS) + (node << 8) + serial % ADDRESSES_PER_NODE);
        Self { pod, stage: Stage::Creating, host: address(node), address: pod_address, since: now() }
    }

    pub(super) fn status(&self) -> Value {
        let since = &self.since;
        let is_ready = self.stage == Stage::Running;
        let (phase, state) = match self.stage {
            Stage::Creating => ("Pending", json!({ "waiting": { "reason": "ContainerCreating" } })),
            Stage::Running => ("Running", json!({ "running": { "startedAt": since } })),
            Stage::Stopped => {
                let exit = json!({ "exitCode": 0, "reason": "Completed", "startedAt": since, "finishedAt": now() });
                ("Succeeded", json!({ "terminated": exit }))
            }
        };

        let conditions = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady"].map(|kind| {
            let status = if is_ready || kind == "Initialized" { "True" } else { "False" };
            json!({ "type": kind, "status": status, "lastTransitionTime": since })
        });

        let container_status = |container: &Container| {
            let mut status = json!({
                "name": container.name, "image": container.image, "imageID": "",
                "ready": is_ready, "started": is_ready, "restartCount": 0, "state": state,
            });
            if self.stage != Stage::Creating {
                status["imageID"] = format!("{}@sha256:{}", container.image, "5e".repeat(32)).into();
                status["containerID"] = format!("simulated://{}-{}", self.pod.metadata.uid, container.name).into();
            }
            status
        };
        let containers: Vec<Value> = self.pod.spec.containers.iter().map(container_status).collect();

        let mut status = json!({
            "phase": phase, "startTime": since, "hostIP": self.host, "hostIPs": [{ "ip": self.host }],
            "conditions": conditions, "containerStatuses": containers,
        });
        if self.stage != Stage::Creating {
            status["podIP"] = json!(self.address);
            status["podIPs"] = json!([{ "ip": self.address }]);
        }
        status
    }

    /// The reasons and messages of the Events for entering the current stage.
    pub(super) fn events(&self) -> Vec<(&'static str, String)> {
        let of_container = |Container { name, image }: &Container| match self.stage {
            Stage::Creating => Vec::new(),
            Stage::Running => vec![
                ("Pulled", format!("Container image \"{image}\" already present on machine")),
                ("Created", format!("Created container: {name}")),
                ("Started", format!("Started container {name}")),
            ],
            Stage::Stopped => vec![("Killing", format!("Stopping container {name}"))],
        };
        self.pod.spec.containers.iter().flat_map(of_container).collect()
    }

    /// The pod as an ObjectReference.
    pub(super) fn reference(&self) -> Value {
        let Metadata { namespace, name, uid, .. } = &self.pod.metadata;
        json!({ "apiVersion": "v1", "kind": "Pod", "namespace": namespace, "name": name, "uid": uid })
    }
}
