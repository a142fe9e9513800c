//! Builds the Node object that the agent reports at startup and on changes. No I/O.
//!
//! Mirrors Kubernetes' `pkg/kubelet/nodestatus/setters.go`.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    ContainerImage, DaemonEndpoint, Node, NodeAddress, NodeCondition, NodeDaemonEndpoints, NodeFeatures,
    NodeRuntimeHandler, NodeRuntimeHandlerFeatures, NodeSpec, NodeStatus, NodeSystemInfo, Taint,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use raftsman_api::fencing::{ANNOTATION, DEADLINE_ANNOTATION, FencingPolicy};
use raftsman_api::load_balancer::ANNOUNCER_ANNOTATION;
use raftsman_api::version::GIT_VERSION as VERSION;
use raftsman_apimachinery::quantity::Quantity as Amount;
use raftsman_config::{CERTIFICATE_EXPIRY_ANNOTATION, HostConfig, KubeletConfig, Threshold};
use raftsman_node_host::MachineInfo;
use raftsman_node_objects::pod::huge_pages::resource_name;
use raftsman_node_objects::time::to_meta_time;
use raftsman_runtime::interface::ImageInfo;
use std::collections::BTreeMap;

const MAX_IMAGES: usize = 50;
const MAX_NAMES_PER_IMAGE: usize = 5;
/// A cloud controller manager removes this taint.
const UNINITIALIZED_TAINT: &str = "node.cloudprovider.kubernetes.io/uninitialized";
/// Tells a cloud controller manager which of the machine's addresses the node uses.
const PROVIDED_IP_ANNOTATION: &str = "alpha.kubernetes.io/provided-node-ip";

fn node_capacity(machine: &MachineInfo, kubelet: &KubeletConfig) -> BTreeMap<String, Quantity> {
    let quantity = |text: String| Quantity(text);
    let mut capacity = BTreeMap::from([
        ("cpu".to_owned(), quantity(machine.cpus.to_string())),
        ("memory".to_owned(), quantity(format!("{}Ki", machine.memory / 1024))),
        ("ephemeral-storage".to_owned(), quantity(format!("{}Ki", machine.disk / 1024))),
        ("pods".to_owned(), quantity(kubelet.pod_limit().to_string())),
    ]);
    for (page_size, bytes) in &machine.huge_pages {
        capacity.insert(resource_name(*page_size), quantity(byte_amount(*bytes).to_string()));
    }
    capacity
}

fn byte_amount(bytes: u64) -> Amount {
    Amount::from_bytes(i64::try_from(bytes).unwrap_or(i64::MAX))
}

/// Allocatable resources: capacity minus system and kube reservations and hard eviction thresholds. Memory also
/// excludes the huge page pools, which ordinary allocations cannot use.
pub fn allocatable(machine: &MachineInfo, kubelet: &KubeletConfig) -> BTreeMap<String, Quantity> {
    let hard = kubelet.hard_thresholds();
    let eviction_threshold = |signal: &str, capacity: u64| {
        let threshold = hard.get(signal).and_then(|text| Threshold::parse(text));
        byte_amount(threshold.map_or(0, |threshold| threshold.resolve(capacity)))
    };

    let mut resources = node_capacity(machine, kubelet);
    for (name, amount) in &mut resources {
        let reserved =
            [&kubelet.system_reserved, &kubelet.kube_reserved].into_iter().filter_map(|reserved| reserved.get(name));
        let mut reserved =
            reserved.filter_map(|text| text.parse().ok()).fold(Amount::default(), |sum, more| sum + more);
        match name.as_str() {
            "memory" => {
                reserved += eviction_threshold("memory.available", machine.memory);
                reserved += byte_amount(machine.huge_pages.values().sum());
            }
            "ephemeral-storage" => reserved += eviction_threshold("nodefs.available", machine.disk),
            _ => {}
        }

        if let Ok(capacity) = amount.0.parse::<Amount>()
            && !reserved.is_zero()
        {
            let remaining = capacity - reserved;
            *amount = Quantity(if remaining.is_negative() { "0".to_owned() } else { remaining.to_string() });
        }
    }

    resources
}

/// All handlers map to the same runtime. The unnamed one is for pods without a RuntimeClass.
fn handlers(machine: &MachineInfo, kubelet: &KubeletConfig) -> Vec<NodeRuntimeHandler> {
    let features = NodeRuntimeHandlerFeatures {
        recursive_read_only_mounts: Some(true),
        user_namespaces: Some(machine.user_namespaces),
    };
    let handler = |name: &str| NodeRuntimeHandler { features: Some(features.clone()), name: Some(name.to_owned()) };
    [""].into_iter().chain(kubelet.handlers()).map(handler).collect()
}

#[derive(Clone, Copy)]
pub(super) enum ConditionStatus {
    True,
    False,
}

impl ConditionStatus {
    fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
        }
    }
}

pub(super) fn condition(
    kind: &str,
    status: ConditionStatus,
    reason: &str,
    message: &str,
    since: Timestamp,
) -> NodeCondition {
    NodeCondition {
        last_heartbeat_time: Some(to_meta_time(since)),
        last_transition_time: Some(to_meta_time(since)),
        message: Some(message.to_owned()),
        reason: Some(reason.to_owned()),
        status: status.as_str().to_owned(),
        type_: kind.to_owned(),
    }
}

fn ready_condition(network: Result<(), Option<&str>>, since: Timestamp) -> NodeCondition {
    let Err(problem) = network else {
        return condition("Ready", ConditionStatus::True, "KubeletReady", "the agent is posting ready status", since);
    };
    let problem = problem.unwrap_or("the agent is starting, or the node has no podCIDR yet");
    let message = format!("container runtime network not ready: {problem}");
    condition("Ready", ConditionStatus::False, "KubeletNotReady", &message, since)
}

/// The masters apply the taints only when they create the Node.
fn registration_spec(config: &HostConfig) -> Option<NodeSpec> {
    let taint = |key: &str, value: &str, effect: &str| Taint {
        key: key.to_owned(),
        value: (!value.is_empty()).then(|| value.to_owned()),
        effect: effect.to_owned(),
        time_added: None,
    };

    let mut taints: Vec<Taint> =
        config.taints.iter().map(|own| taint(&own.key, &own.value, own.effect.as_str())).collect();
    if config.kubelet.cloud_provider.is_some() && taints.iter().all(|own| own.key != UNINITIALIZED_TAINT) {
        taints.push(taint(UNINITIALIZED_TAINT, "true", "NoSchedule"));
    }

    let taints = (!taints.is_empty()).then_some(taints);
    let spec = NodeSpec { provider_id: config.provider_id.clone(), taints, ..NodeSpec::default() };
    (spec != NodeSpec::default()).then_some(spec)
}

fn node_annotations(
    config: &HostConfig,
    fencing: FencingPolicy,
    certificate_expiry: Option<Timestamp>,
) -> BTreeMap<String, String> {
    let mut annotations = BTreeMap::from([
        (ANNOTATION.to_owned(), fencing.annotation_value().to_owned()),
        (DEADLINE_ANNOTATION.to_owned(), fencing.deadline.as_secs().to_string()),
        (ANNOUNCER_ANNOTATION.to_owned(), "true".to_owned()),
    ]);
    annotations.extend(certificate_expiry.map(|end| (CERTIFICATE_EXPIRY_ANNOTATION.to_owned(), end.to_string())));
    if config.kubelet.cloud_provider.is_some() {
        annotations.insert(PROVIDED_IP_ANNOTATION.to_owned(), config.addresses().to_string());
    }

    annotations
}

fn node_labels(config: &HostConfig, machine: &MachineInfo) -> BTreeMap<String, String> {
    let mut labels = config.node_labels.clone();
    if config.has_role(raftsman_config::Role::Master) {
        labels.entry("node-role.kubernetes.io/control-plane".to_owned()).or_default();
    }
    for (key, value) in [
        ("kubernetes.io/hostname", config.name.as_str()),
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", machine.arch.as_str()),
        ("beta.kubernetes.io/os", "linux"),
        ("beta.kubernetes.io/arch", machine.arch.as_str()),
    ] {
        labels.insert(key.to_owned(), value.to_owned());
    }

    labels
}

fn node_addresses(config: &HostConfig) -> Vec<NodeAddress> {
    let address = |kind: &str, address: String| NodeAddress { address, type_: kind.to_owned() };

    config
        .addresses()
        .iter()
        .map(|ip| address("InternalIP", ip.to_string()))
        .chain([address("Hostname", config.name.clone())])
        .collect()
}

fn node_conditions(machine: &MachineInfo, network: Result<(), Option<&str>>, since: Timestamp) -> Vec<NodeCondition> {
    vec![
        condition(
            "MemoryPressure",
            ConditionStatus::False,
            "KubeletHasSufficientMemory",
            "the node has sufficient memory available",
            since,
        ),
        condition(
            "DiskPressure",
            ConditionStatus::False,
            "KubeletHasNoDiskPressure",
            "the node has no disk pressure",
            since,
        ),
        condition(
            "PIDPressure",
            ConditionStatus::False,
            "KubeletHasSufficientPID",
            "the node has sufficient PID available",
            since,
        ),
        huge_page_condition(machine, since),
        ready_condition(network, since),
    ]
}

/// Masters turn it into a `NoSchedule` taint. Reporting the node as not ready would also evict its running pods.
fn huge_page_condition(machine: &MachineInfo, since: Timestamp) -> NodeCondition {
    let (status, reason, message) = match &machine.huge_page_problem {
        Some(problem) => (ConditionStatus::True, "NoController", format!("{problem}; then restart raftsman")),
        None => {
            (ConditionStatus::False, "LimitedOrAbsent", "pods get only the huge pages that they request".to_owned())
        }
    };

    condition("HugePagesUnlimited", status, reason, &message, since)
}

fn largest_images(images: &[ImageInfo]) -> Vec<ContainerImage> {
    let mut images: Vec<&ImageInfo> = images.iter().collect();
    images.sort_by_key(|image| (std::cmp::Reverse(image.size), image.id.clone()));

    images
        .into_iter()
        .take(MAX_IMAGES)
        .map(|image| ContainerImage {
            names: Some(image.names.iter().take(MAX_NAMES_PER_IMAGE).cloned().collect()),
            size_bytes: Some(i64::try_from(image.size).unwrap_or(i64::MAX)),
        })
        .collect()
}

fn system_info(machine: &MachineInfo) -> NodeSystemInfo {
    NodeSystemInfo {
        architecture: machine.arch.clone(),
        boot_id: machine.boot_id.clone(),
        container_runtime_version: format!("raftsman://{}", raftsman_util::version::current()),
        kernel_version: machine.kernel.clone(),
        kube_proxy_version: VERSION.to_owned(),
        kubelet_version: VERSION.to_owned(),
        machine_id: machine.machine_id.clone(),
        operating_system: "linux".to_owned(),
        os_image: machine.os_image.clone(),
        system_uuid: machine.system_uuid.clone(),
        ..NodeSystemInfo::default()
    }
}

/// Builds the Node object.
/// - `fencing`: the agent's fencing policy.
/// - `network`: `Ok` once the network is configured, otherwise the error, if there is one.
/// - `since`: when `network` last changed.
/// - `certificate_expiry`: when the host certificate expires.
pub fn build_node(
    config: &HostConfig,
    machine: &MachineInfo,
    fencing: FencingPolicy,
    images: &[ImageInfo],
    network: Result<(), Option<&str>>,
    since: Timestamp,
    certificate_expiry: Option<Timestamp>,
) -> Node {
    let status = NodeStatus {
        addresses: Some(node_addresses(config)),
        allocatable: Some(allocatable(machine, &config.kubelet)),
        capacity: Some(node_capacity(machine, &config.kubelet)),
        conditions: Some(node_conditions(machine, network, since)),
        // Masters and nodes dial this port for gRPC. It also serves the kubelet API.
        daemon_endpoints: Some(NodeDaemonEndpoints {
            kubelet_endpoint: Some(DaemonEndpoint { port: i32::from(config.ports.node) }),
        }),
        features: Some(NodeFeatures { supplemental_groups_policy: Some(true) }),
        images: Some(largest_images(images)),
        node_info: Some(system_info(machine)),
        runtime_handlers: Some(handlers(machine, &config.kubelet)),
        ..NodeStatus::default()
    };

    Node {
        metadata: ObjectMeta {
            name: Some(config.name.clone()),
            labels: Some(node_labels(config, machine)),
            annotations: Some(node_annotations(config, fencing, certificate_expiry)),
            ..ObjectMeta::default()
        },
        spec: registration_spec(config),
        status: Some(status),
    }
}

/// Masters drop most labels in Kubernetes' own domains from a node's report, and sending it again would not change that.
fn is_reserved_label(key: &str) -> bool {
    let Some((prefix, _)) = key.split_once('/') else { return false };
    let is_within = |domain: &str| prefix.strip_suffix(domain).is_some_and(|sub| sub.is_empty() || sub.ends_with('.'));
    is_within("kubernetes.io") || is_within("k8s.io")
}

/// Ignores the extended resources that others advertise, which the masters keep.
fn has_resources(stored: Option<&BTreeMap<String, Quantity>>, reported: Option<&BTreeMap<String, Quantity>>) -> bool {
    let is_own = |name: &str| !name.contains('/') || reported.is_some_and(|reported| reported.contains_key(name));
    stored.into_iter().flatten().filter(|(name, _)| is_own(name)).eq(reported.into_iter().flatten())
}

/// Whether `allocatable` equals `capacity` for the resources that others advertise. The masters align them on each report.
fn are_advertised_resources_allocatable(stored: &NodeStatus, reported: &NodeStatus) -> bool {
    let is_own = |name: &str| reported.capacity.as_ref().is_some_and(|own| own.contains_key(name));
    let capacity = stored.capacity.iter().flatten().filter(|(name, _)| !is_own(name));
    capacity.eq(stored.allocatable.iter().flatten().filter(|(name, _)| !is_own(name)))
}

/// Whether the stored Node still matches the report. Another writer may have changed it since.
pub fn is_up_to_date(stored: &Node, reported: &Node) -> bool {
    let (Some(old), Some(new)) = (&stored.status, &reported.status) else {
        return false;
    };

    let has_label = |(key, value): (&String, &String)| {
        is_reserved_label(key) || stored.metadata.labels.as_ref().and_then(|all| all.get(key)) == Some(value)
    };
    let has_annotation = |(key, value): (&String, &String)| {
        let stored = stored.metadata.annotations.as_ref().and_then(|all| all.get(key));
        stored.map_or("", String::as_str) == value
    };
    let has_condition = |new: &NodeCondition| {
        let all = old.conditions.as_deref().unwrap_or_default();
        all.iter().any(|old| (&old.type_, &old.status, &old.reason) == (&new.type_, &new.status, &new.reason))
    };
    // The masters keep the types of address that only a cloud controller manager sets.
    let is_own = |old: &&NodeAddress| new.addresses.iter().flatten().any(|own| own.type_ == old.type_);

    old.addresses.iter().flatten().filter(is_own).eq(new.addresses.iter().flatten())
        && has_resources(old.capacity.as_ref(), new.capacity.as_ref())
        && has_resources(old.allocatable.as_ref(), new.allocatable.as_ref())
        && are_advertised_resources_allocatable(old, new)
        && old.features == new.features
        && old.node_info == new.node_info
        && old.images == new.images
        && old.volumes_in_use == new.volumes_in_use
        && reported.metadata.annotations.iter().flatten().all(has_annotation)
        && reported.metadata.labels.iter().flatten().all(has_label)
        && new.conditions.as_deref().unwrap_or_default().iter().all(has_condition)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(huge_pages: &[(u64, u64)]) -> MachineInfo {
        let huge_pages = huge_pages.iter().copied().collect();
        let detected = MachineInfo::detect(std::path::Path::new("/"));
        MachineInfo { cpus: 4, memory: 8 << 30, huge_pages, disk: 100 << 30, ..detected }
    }

    #[test]
    fn a_node_that_cannot_limit_huge_pages_says_so() {
        for (problem, status) in [(Some("no controller".to_owned()), "True"), (None, "False")] {
            let machine = MachineInfo { huge_page_problem: problem, ..machine(&[]) };
            assert_eq!(huge_page_condition(&machine, Timestamp::UNIX_EPOCH).status, status);
        }
    }

    #[test]
    fn allocatable_memory_excludes_huge_pages() {
        let all = allocatable(&machine(&[(2 << 20, 92 << 20), (1 << 30, 0)]), &KubeletConfig::for_new_host());
        let amounts = ["memory", "hugepages-2Mi", "hugepages-1Gi"].map(|name| all[name].0.clone());
        assert_eq!(amounts, ["8000Mi", "92Mi", "0"]);

        let all_huge = allocatable(&machine(&[(1 << 30, 8 << 30)]), &KubeletConfig::for_new_host());
        assert_eq!(all_huge["memory"].0, "0");
    }

    #[test]
    fn allocatable_excludes_reservations_and_eviction_thresholds() {
        let machine = machine(&[]);
        let allocatable_for = |kubelet: &KubeletConfig| {
            let all = allocatable(&machine, kubelet);
            ["cpu", "memory", "ephemeral-storage", "pods"]
                .map(|name| all.get(name).map(|amount| amount.0.clone()).unwrap_or_default())
        };

        assert_eq!(allocatable_for(&KubeletConfig::for_new_host()), ["4", "8092Mi", "95Gi", "110"]);

        let text = |amount: &str| [("cpu".to_owned(), amount.to_owned())].into();
        let reserved = KubeletConfig {
            system_reserved: text("500m"),
            kube_reserved: text("1"),
            eviction_hard: Some(Default::default()),
            ..KubeletConfig::for_new_host()
        };
        assert_eq!(allocatable_for(&reserved), ["2500m", "8388608Ki", "104857600Ki", "110"]);

        assert_eq!(allocatable_for(&KubeletConfig { max_pods: Some(250), ..KubeletConfig::for_new_host() })[3], "250");
        assert_eq!(allocatable_for(&KubeletConfig { kube_reserved: text("9"), ..reserved })[0], "0");
    }

    #[test]
    fn reserved_labels_are_ignored_when_comparing() {
        let stored = Node { status: Some(Default::default()), ..Node::default() };
        let settled = |key: &str| {
            let mut reported = stored.clone();
            reported.metadata.labels = Some([(key.to_owned(), "x".to_owned())].into());
            is_up_to_date(&stored, &reported)
        };
        assert!(settled("node-role.kubernetes.io/control-plane") && settled("k8s.io/x"));
        assert!(!settled("disk") && !settled("notkubernetes.io/x"));
    }

    #[test]
    fn extended_resources_of_others_are_ignored_when_comparing() {
        let list = |names: &[&str]| -> BTreeMap<String, Quantity> {
            names.iter().map(|name| ((*name).to_owned(), Quantity("1".to_owned()))).collect()
        };
        let matches = |stored: &[&str]| has_resources(Some(&list(stored)), Some(&list(&["cpu", "x.io/gpu"])));
        assert!(matches(&["cpu", "x.io/gpu", "y.io/license"]));
        assert!(!matches(&["cpu"]) && !matches(&["cpu", "memory", "x.io/gpu"]));
    }

    #[test]
    fn node_is_reported_again_until_advertised_capacity_is_allocatable() {
        let node = |capacity: Option<&str>, allocatable: Option<&str>| {
            let list = |amount: &str| BTreeMap::from([("x.io/dongle".to_owned(), Quantity(amount.to_owned()))]);
            let capacity = capacity.map(list);
            let allocatable = allocatable.map(list);
            Node { status: Some(NodeStatus { capacity, allocatable, ..NodeStatus::default() }), ..Node::default() }
        };
        let settled = |capacity, allocatable| is_up_to_date(&node(capacity, allocatable), &node(None, None));
        assert!(settled(Some("4"), Some("4")) && settled(None, None));
        assert!(!settled(Some("4"), None) && !settled(Some("8"), Some("4")) && !settled(None, Some("4")));
        let unhealthy_device = node(Some("4"), Some("3"));
        assert!(is_up_to_date(&unhealthy_device, &unhealthy_device));
    }

    #[test]
    fn ready_condition_explains_network_problem() {
        let message = |network| ready_condition(network, Timestamp::UNIX_EPOCH).message.unwrap_or_default();
        assert!(message(Ok(())).contains("ready status"));
        assert!(message(Err(None)).ends_with("the node has no podCIDR yet"));
        assert!(message(Err(Some("no nf_tables"))).ends_with("not ready: no nf_tables"));
    }

    #[test]
    fn external_cloud_provider_registers_with_the_taint_and_the_provider_id() {
        let file: raftsman_config::ClusterFile = serde_json::from_value(serde_json::json!({
            "cluster": "c", "kubelet": { "cloudProvider": "external" },
            "hosts": [{ "name": "n1", "address": "192.0.2.1", "roles": ["node"], "providerID": "test://1" }],
        }))
        .unwrap();
        let mut config = file.host_config(&file.hosts[0], "c-1");

        let taint = serde_json::json!({ "key": UNINITIALIZED_TAINT, "value": "true", "effect": "NoSchedule" });
        let expected = serde_json::json!({ "providerID": "test://1", "taints": [taint] });
        assert_eq!(serde_json::to_value(registration_spec(&config)).unwrap(), expected);

        config.kubelet.cloud_provider = None;
        assert_eq!(registration_spec(&config).unwrap().taints, None);
    }
}
