//! A summary of the Node fields that the masters read, so that a pass over all nodes decodes none.

use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeAddress, NodeDaemonEndpoints, NodeSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use raftsman_api::fencing::{VolumeFencingReport, WitnessSet, witness_sets, witnesses_in_use};
use raftsman_api::load_balancer::{ANNOUNCER_ANNOTATION, HOST_PORTS_ANNOTATION};
use raftsman_api::nat::private_network;
use raftsman_api::orphans::Orphans;
use raftsman_api::replicated::NodeStorage;
use raftsman_config::CERTIFICATE_EXPIRY_ANNOTATION;
use raftsman_state::Object;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// The prefix of Kubernetes' taints that follow from a node's state.
const STATE_TAINT_PREFIX: &str = "node.kubernetes.io/";
pub(crate) const HUGE_PAGES_TAINT: &str = "raftsman.io/huge-pages-unlimited";
/// Conditions that are bad when true, and their taints.
pub(crate) const PRESSURES: &[(&str, &str)] = &[
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
    ("HugePagesUnlimited", HUGE_PAGES_TAINT),
    ("NetworkUnavailable", "node.kubernetes.io/network-unavailable"),
];

/// Built once per revision of a Node. An unreadable Node has the default: not ready, with no addresses.
#[derive(Debug, Default)]
pub struct NodeSummary {
    pub created: Option<Timestamp>,
    pub is_ready: bool,
    /// Its `Ready` condition is `Unknown`.
    pub is_silent: bool,
    /// Ready, schedulable and without pressure, and no taint says otherwise.
    pub is_settled: bool,
    pub has_no_execute_taint: bool,
    /// `spec.podCIDR` is unset.
    pub lacks_pod_cidr: bool,
    pub pod_cidrs: Vec<IpNet>,
    pub internal_ips: Vec<IpAddr>,
    /// The first `InternalIP`, with the agent's port.
    pub agent_address: Option<SocketAddr>,
    pub private_network: Option<String>,
    /// Its agent can announce load balancer IPs.
    pub can_announce: bool,
    /// The ports that its host uses, if it reports them.
    pub host_ports: Option<String>,
    /// The namespaces of its orphaned pods.
    pub orphan_namespaces: BTreeSet<String>,
    pub has_fenced_volumes: bool,
    pub replicated_storage: Option<NodeStorage>,
    pub certificate_expiry: Option<Timestamp>,
    pub witness_sets: Vec<WitnessSet>,
    pub witnesses_in_use: Option<u64>,
}

#[derive(Deserialize)]
struct PartialNode {
    metadata: Option<PartialMetadata>,
    spec: Option<NodeSpec>,
    status: Option<PartialStatus>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartialMetadata {
    creation_timestamp: Option<Time>,
    labels: Option<BTreeMap<String, String>>,
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartialStatus {
    conditions: Option<Vec<PartialCondition>>,
    addresses: Option<Vec<NodeAddress>>,
    daemon_endpoints: Option<NodeDaemonEndpoints>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PartialCondition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

impl PartialCondition {
    fn is_abnormal(&self) -> bool {
        if self.status == "True" { PRESSURES.iter().any(|(kind, _)| *kind == self.kind) } else { self.kind == "Ready" }
    }
}

impl NodeSummary {
    pub fn of(node: &Object) -> &Self {
        node.summary(|json| serde_json::from_slice(json).map(Self::new).unwrap_or_default())
    }

    fn new(PartialNode { metadata, spec, status }: PartialNode) -> Self {
        let PartialMetadata { creation_timestamp, labels, annotations } = metadata.unwrap_or_default();
        let spec = spec.unwrap_or_default();
        let status = status.unwrap_or_default();

        let host_ports = annotations
            .as_ref()
            .and_then(|all| all.get(HOST_PORTS_ANNOTATION))
            .filter(|ports| !ports.is_empty())
            .cloned();
        let can_announce = annotations.as_ref().is_some_and(|all| all.contains_key(ANNOUNCER_ANNOTATION));
        let certificate_expiry: Option<Timestamp> =
            annotations.as_ref().and_then(|all| all.get(CERTIFICATE_EXPIRY_ANNOTATION)?.parse().ok());
        let node = Node { metadata: ObjectMeta { labels, annotations, ..ObjectMeta::default() }, ..Node::default() };

        let conditions = status.conditions.unwrap_or_default();
        let taints = spec.taints.unwrap_or_default();
        let is_ready = conditions.iter().any(|condition| condition.kind == "Ready" && condition.status == "True");

        let internal = || status.addresses.iter().flatten().filter(|address| address.type_ == "InternalIP");
        let first_ip = internal().next().and_then(|address| address.address.parse::<IpAddr>().ok());
        let endpoint = status.daemon_endpoints.as_ref().and_then(|endpoints| endpoints.kubelet_endpoint.as_ref());
        let port = endpoint.and_then(|endpoint| u16::try_from(endpoint.port).ok());
        let cidrs = spec.pod_cidr.iter().chain(spec.pod_cidrs.iter().flatten());

        Self {
            created: creation_timestamp.map(|time| time.0),
            is_ready,
            is_silent: conditions.iter().any(|condition| condition.kind == "Ready" && condition.status == "Unknown"),
            is_settled: is_ready
                && spec.unschedulable != Some(true)
                && !conditions.iter().any(PartialCondition::is_abnormal)
                && !taints
                    .iter()
                    .any(|taint| taint.key.starts_with(STATE_TAINT_PREFIX) || taint.key == HUGE_PAGES_TAINT),
            has_no_execute_taint: taints.iter().any(|taint| taint.effect == "NoExecute"),
            lacks_pod_cidr: spec.pod_cidr.as_deref().is_none_or(str::is_empty),
            pod_cidrs: cidrs.filter_map(|cidr| cidr.parse().ok()).collect(),
            internal_ips: internal().filter_map(|address| address.address.parse().ok()).collect(),
            agent_address: first_ip.zip(port).map(SocketAddr::from),
            private_network: private_network(&node).map(str::to_owned),
            can_announce,
            host_ports,
            orphan_namespaces: Orphans::from_node(&node).pods.into_iter().map(|pod| pod.namespace).collect(),
            has_fenced_volumes: !VolumeFencingReport::of(&node).fenced.is_empty(),
            replicated_storage: NodeStorage::of(&node),
            certificate_expiry,
            witness_sets: witness_sets(&node),
            witnesses_in_use: witnesses_in_use(&node),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_apimachinery::value::set;
    use raftsman_reconciler::testing::Cluster;
    use serde_json::json;

    #[test]
    fn only_a_node_with_nothing_to_report_is_settled() {
        let condition = |kind: &str, status: &str| json!({"type": kind, "status": status});
        let taint = |key: &str| json!([{"key": key, "effect": "NoSchedule"}]);
        let ready = condition("Ready", "True");

        for (path, value, expected) in [
            ("spec.taints", taint("example.com/dedicated"), true),
            ("spec.taints", taint("node.kubernetes.io/not-ready"), false),
            ("spec.unschedulable", json!(true), false),
            ("status.conditions", json!([ready, condition("DiskPressure", "False")]), true),
            ("status.conditions", json!([ready, condition("DiskPressure", "True")]), false),
            ("status.conditions", json!([condition("Ready", "Unknown"), ready]), false),
            ("status.conditions", json!([]), false),
        ] {
            let status = json!({"conditions": [ready]});
            let mut node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}, "status": status});
            set(&mut node, path, value.clone());
            assert_eq!(NodeSummary::of(&Cluster::default().put(node)).is_settled, expected, "{path}: {value}");
        }
    }

    #[test]
    fn annotations_are_summarized() {
        let expiry = "2027-01-01T00:00:00Z";
        let report = VolumeFencingReport { fenced: ["v".to_owned()].into_iter().collect(), ..Default::default() };
        let annotations = json!({
            CERTIFICATE_EXPIRY_ANNOTATION: expiry,
            (raftsman_api::fencing::FENCED_VOLUMES_ANNOTATION): report.annotation(),
        });
        let metadata = json!({"name": "n", "annotations": annotations});
        let node = Cluster::default().put(json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata}));
        let summary = NodeSummary::of(&node);
        assert!(summary.has_fenced_volumes);
        assert_eq!(summary.certificate_expiry, Some(expiry.parse::<Timestamp>().unwrap()));
    }
}
