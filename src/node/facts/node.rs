//! The node's own object: what it reports when it starts and when something changes. Pure.

use super::Machine;
use crate::time::seconds;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    ContainerImage, DaemonEndpoint, Node, NodeAddress, NodeCondition, NodeDaemonEndpoints, NodeFeatures,
    NodeRuntimeHandler, NodeRuntimeHandlerFeatures, NodeStatus, NodeSystemInfo,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use raftsman_api::config::{CERTIFICATE_END_ANNOTATION, HostConfig, KubeletConfig, Threshold};
use raftsman_api::fencing::{ANNOTATION, DEADLINE_ANNOTATION, FencingRule};
use raftsman_api::load_balancer::CARRIES_ANNOTATION;
use raftsman_api::quantity::Quantity as Amount;
use raftsman_api::version::GIT as VERSION;
use raftsman_runtime::border::ImageInfo;
use std::collections::BTreeMap;

const DEFAULT_MAX_PODS: u32 = 110;
const MOST_IMAGES: usize = 50;
const MOST_NAMES: usize = 5;

fn resources(machine: &Machine, kubelet: &KubeletConfig) -> BTreeMap<String, Quantity> {
    let quantity = |text: String| Quantity(text);
    BTreeMap::from([
        ("cpu".to_owned(), quantity(machine.cpus.to_string())),
        ("memory".to_owned(), quantity(format!("{}Ki", machine.memory / 1024))),
        ("ephemeral-storage".to_owned(), quantity(format!("{}Ki", machine.disk / 1024))),
        ("pods".to_owned(), quantity(kubelet.max_pods.unwrap_or(DEFAULT_MAX_PODS).to_string())),
    ])
}

/// What pods may ask for: what the machine has, without what is kept for others and what must stay free.
pub fn allocatable(machine: &Machine, kubelet: &KubeletConfig) -> BTreeMap<String, Quantity> {
    let hard = kubelet.hard();
    let free = |signal: &str, capacity: u64| {
        let least = hard.get(signal).and_then(|text| Threshold::parse(text));
        Amount::bytes(i64::try_from(least.map_or(0, |least| least.of(capacity))).unwrap_or(i64::MAX))
    };
    let mut all = resources(machine, kubelet);
    for (name, amount) in &mut all {
        let kept = [&kubelet.system_reserved, &kubelet.kube_reserved].into_iter().filter_map(|kept| kept.get(name));
        let mut kept = kept.filter_map(|text| text.parse().ok()).fold(Amount::default(), |sum, more| sum + more);
        match name.as_str() {
            "memory" => kept += free("memory.available", machine.memory),
            "ephemeral-storage" => kept += free("nodefs.available", machine.disk),
            _ => {}
        }
        if let Ok(capacity) = amount.0.parse::<Amount>()
            && !kept.is_zero()
        {
            let left = capacity - kept;
            *amount = Quantity(if left.is_negative() { "0".to_owned() } else { left.to_string() });
        }
    }
    all
}

/// All are the one runtime; that without a name is for pods without a class.
fn handlers(machine: &Machine, kubelet: &KubeletConfig) -> Vec<NodeRuntimeHandler> {
    let features = NodeRuntimeHandlerFeatures {
        recursive_read_only_mounts: Some(true),
        user_namespaces: Some(machine.user_namespaces),
    };
    let handler = |name: &str| NodeRuntimeHandler { features: Some(features.clone()), name: Some(name.to_owned()) };
    [""].into_iter().chain(kubelet.handlers()).map(handler).collect()
}

fn condition(kind: &str, holds: bool, reason: &str, message: &str, since: Timestamp) -> NodeCondition {
    NodeCondition {
        last_heartbeat_time: Some(seconds(since)),
        last_transition_time: Some(seconds(since)),
        message: Some(message.to_owned()),
        reason: Some(reason.to_owned()),
        status: if holds { "True" } else { "False" }.to_owned(),
        type_: kind.to_owned(),
    }
}

fn ready(network: Result<(), Option<&str>>, since: Timestamp) -> NodeCondition {
    let Err(problem) = network else {
        return condition("Ready", true, "KubeletReady", "the agent is posting ready status", since);
    };
    let problem = problem.unwrap_or("the node has no podCIDR yet");
    let message = format!("container runtime network not ready: {problem}");
    condition("Ready", false, "KubeletNotReady", &message, since)
}

/// The node; `fencing`: what it says of its agent; `network`: its network is configured, or what went wrong with it if
/// anything did; `since`: when that last changed; `certificate_end`: when the host's certificate ends.
pub fn node_object(
    config: &HostConfig,
    machine: &Machine,
    fencing: FencingRule,
    images: &[ImageInfo],
    network: Result<(), Option<&str>>,
    since: Timestamp,
    certificate_end: Option<Timestamp>,
) -> Node {
    let mut annotations = BTreeMap::from([
        (ANNOTATION.to_owned(), fencing.word().to_owned()),
        (DEADLINE_ANNOTATION.to_owned(), fencing.deadline.as_secs().to_string()),
        (CARRIES_ANNOTATION.to_owned(), "true".to_owned()),
    ]);
    annotations.extend(certificate_end.map(|end| (CERTIFICATE_END_ANNOTATION.to_owned(), end.to_string())));
    let mut labels = config.node_labels.clone();
    for (key, value) in [
        ("kubernetes.io/hostname", config.name.as_str()),
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", machine.arch.as_str()),
        ("beta.kubernetes.io/os", "linux"),
        ("beta.kubernetes.io/arch", machine.arch.as_str()),
    ] {
        labels.insert(key.to_owned(), value.to_owned());
    }
    let mut images: Vec<&ImageInfo> = images.iter().collect();
    images.sort_by_key(|image| (std::cmp::Reverse(image.size), image.id.clone()));
    let images = images.into_iter().take(MOST_IMAGES).map(|image| ContainerImage {
        names: Some(image.names.iter().take(MOST_NAMES).cloned().collect()),
        size_bytes: Some(i64::try_from(image.size).unwrap_or(i64::MAX)),
    });
    let address = |kind: &str, address: String| NodeAddress { address, type_: kind.to_owned() };
    let status = NodeStatus {
        addresses: Some(
            config
                .addresses()
                .iter()
                .map(|ip| address("InternalIP", ip.to_string()))
                .chain([address("Hostname", config.name.clone())])
                .collect(),
        ),
        allocatable: Some(allocatable(machine, &config.kubelet)),
        capacity: Some(resources(machine, &config.kubelet)),
        conditions: Some(vec![
            condition(
                "MemoryPressure",
                false,
                "KubeletHasSufficientMemory",
                "the node has sufficient memory available",
                since,
            ),
            condition("DiskPressure", false, "KubeletHasNoDiskPressure", "the node has no disk pressure", since),
            condition("PIDPressure", false, "KubeletHasSufficientPID", "the node has sufficient PID available", since),
            ready(network, since),
        ]),
        daemon_endpoints: Some(NodeDaemonEndpoints {
            kubelet_endpoint: Some(DaemonEndpoint { port: i32::from(config.ports.node) }),
        }),
        features: Some(NodeFeatures { supplemental_groups_policy: Some(true) }),
        images: Some(images.collect()),
        node_info: Some(NodeSystemInfo {
            architecture: machine.arch.clone(),
            boot_id: machine.boot_id.clone(),
            container_runtime_version: concat!("raftsman://", env!("CARGO_PKG_VERSION")).to_owned(),
            kernel_version: machine.kernel.clone(),
            kube_proxy_version: VERSION.to_owned(),
            kubelet_version: VERSION.to_owned(),
            machine_id: machine.machine_id.clone(),
            operating_system: "linux".to_owned(),
            os_image: machine.os_image.clone(),
            system_uuid: machine.system_uuid.clone(),
            ..NodeSystemInfo::default()
        }),
        runtime_handlers: Some(handlers(machine, &config.kubelet)),
        ..NodeStatus::default()
    };
    Node {
        metadata: ObjectMeta {
            name: Some(config.name.clone()),
            labels: Some(labels),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        },
        spec: None,
        status: Some(status),
    }
}

/// Masters drop most labels in Kubernetes' own domains from a node's report, and sending it again would not change that.
fn is_reserved_label(key: &str) -> bool {
    let Some((prefix, _)) = key.split_once('/') else { return false };
    let is_within = |domain: &str| prefix.strip_suffix(domain).is_some_and(|sub| sub.is_empty() || sub.ends_with('.'));
    is_within("kubernetes.io") || is_within("k8s.io")
}

/// Whether the masters hold the node as it was reported: someone else may have judged it meanwhile.
pub fn says(held: &Node, reported: &Node) -> bool {
    let (Some(old), Some(new)) = (&held.status, &reported.status) else {
        return false;
    };
    let held_label = |(key, value): (&String, &String)| {
        is_reserved_label(key) || held.metadata.labels.as_ref().and_then(|all| all.get(key)) == Some(value)
    };
    let held_annotation = |(key, value): (&String, &String)| {
        let held = held.metadata.annotations.as_ref().and_then(|all| all.get(key));
        held.map_or("", String::as_str) == value
    };
    let held_condition = |new: &NodeCondition| {
        let all = old.conditions.as_deref().unwrap_or_default();
        all.iter().any(|old| (&old.type_, &old.status, &old.reason) == (&new.type_, &new.status, &new.reason))
    };
    old.addresses == new.addresses
        && old.capacity == new.capacity
        && old.allocatable == new.allocatable
        && old.features == new.features
        && old.node_info == new.node_info
        && old.images == new.images
        && old.volumes_in_use == new.volumes_in_use
        && reported.metadata.annotations.iter().flatten().all(held_annotation)
        && reported.metadata.labels.iter().flatten().all(held_label)
        && new.conditions.as_deref().unwrap_or_default().iter().all(held_condition)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_get_what_nobody_else_needs() {
        let machine = Machine { cpus: 4, memory: 8 << 30, disk: 100 << 30, ..Machine::look(std::path::Path::new("/")) };
        let of = |kubelet: &KubeletConfig| {
            let all = allocatable(&machine, kubelet);
            ["cpu", "memory", "ephemeral-storage", "pods"]
                .map(|name| all.get(name).map(|amount| amount.0.clone()).unwrap_or_default())
        };
        assert_eq!(of(&KubeletConfig::usual()), ["4", "8092Mi", "95Gi", "110"]);
        let text = |amount: &str| [("cpu".to_owned(), amount.to_owned())].into();
        let kept = KubeletConfig {
            system_reserved: text("500m"),
            kube_reserved: text("1"),
            eviction_hard: Some(Default::default()),
            ..KubeletConfig::usual()
        };
        assert_eq!(of(&kept), ["2500m", "8388608Ki", "104857600Ki", "110"]);
        assert_eq!(of(&KubeletConfig { max_pods: Some(250), ..KubeletConfig::usual() })[3], "250");
        assert_eq!(of(&KubeletConfig { kube_reserved: text("9"), ..kept })[0], "0");
    }

    #[test]
    fn a_label_that_the_masters_drop_is_not_waited_for() {
        let held = Node { status: Some(Default::default()), ..Node::default() };
        let settled = |key: &str| {
            let mut reported = held.clone();
            reported.metadata.labels = Some([(key.to_owned(), "x".to_owned())].into());
            says(&held, &reported)
        };
        assert!(settled("node-role.kubernetes.io/control-plane") && settled("k8s.io/x"));
        assert!(!settled("disk") && !settled("notkubernetes.io/x"));
    }

    #[test]
    fn a_network_that_is_not_ready_says_why() {
        let said = |network| ready(network, Timestamp::UNIX_EPOCH).message.unwrap_or_default();
        assert!(said(Ok(())).contains("ready status"));
        assert!(said(Err(None)).ends_with("not ready: the node has no podCIDR yet"));
        assert!(said(Err(Some("no nf_tables"))).ends_with("not ready: no nf_tables"));
    }
}
