//! Node eligibility for a DaemonSet (upstream's `NodeShouldRunDaemonPod`).

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{PodSpec, Taint, Toleration};
use raftsman_api::node_affinity;
use raftsman_api::taints::tolerates;
use raftsman_apimachinery::selector::Selector;
use raftsman_state::Object;
use serde::Deserialize;
use std::collections::BTreeMap;

/// Taints that every daemon pod tolerates, so that it serves the node in any state.
const TOLERATED_TAINTS: &[(&str, &str)] = &[
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
/// A pod on the host network does not need the pod network.
const HOST_NETWORK_TOLERATED_TAINT: (&str, &str) = ("node.kubernetes.io/network-unavailable", "NoSchedule");

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Fit {
    /// The node should get a pod.
    pub should_run: bool,
    /// An existing pod may stay on the node.
    pub should_continue: bool,
}

/// The template's tolerations plus those added to every daemon pod.
pub(super) fn tolerations(spec: Option<&PodSpec>) -> Vec<Toleration> {
    let mut all = spec.and_then(|spec| spec.tolerations.clone()).unwrap_or_default();
    let host_network = spec.is_some_and(|spec| spec.host_network == Some(true));
    for (key, effect) in TOLERATED_TAINTS.iter().chain(host_network.then_some(&HOST_NETWORK_TOLERATED_TAINT)) {
        let automatic = Toleration {
            key: Some((*key).to_owned()),
            operator: Some("Exists".to_owned()),
            effect: Some((*effect).to_owned()),
            ..Toleration::default()
        };

        let same = |existing: &&mut Toleration| {
            existing.key == automatic.key
                && existing.effect == automatic.effect
                && existing.operator == automatic.operator
                && existing.value.is_none()
        };
        match all.iter_mut().find(same) {
            Some(existing) => *existing = automatic,
            None => all.push(automatic),
        }
    }

    all
}

/// A DaemonSet's node requirements, prepared for checking many nodes.
pub(super) struct NodeMatcher<'a> {
    spec: Option<&'a PodSpec>,
    tolerations: Vec<Toleration>,
}

impl<'a> NodeMatcher<'a> {
    pub fn new(set: &'a DaemonSet) -> Self {
        let spec = set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
        Self { spec, tolerations: tolerations(spec) }
    }

    /// A node that this does not match does not fit.
    pub fn node_selector(&self) -> Selector {
        self.spec.and_then(|spec| spec.node_selector.as_ref()).map(Selector::from_map).unwrap_or_default()
    }

    pub fn fit(&self, node: &Object) -> Fit {
        let (Some(spec), Some(taints)) = (self.spec, taints(node)) else {
            return Fit::default();
        };

        let name = node.key.name();
        let elsewhere = spec.node_name.as_deref().is_some_and(|only| !only.is_empty() && only != name);
        if elsewhere || !matches_labels(spec, node) {
            return Fit::default();
        }

        let is_tolerated = |taint: &Taint| self.tolerations.iter().any(|toleration| tolerates(toleration, taint));
        let has_untolerated = |effect: &str| taints.iter().any(|taint| taint.effect == effect && !is_tolerated(taint));
        let should_continue = !has_untolerated("NoExecute");
        Fit { should_run: should_continue && !has_untolerated("NoSchedule"), should_continue }
    }
}

fn matches_labels(spec: &PodSpec, node: &Object) -> bool {
    if !spec.node_selector.iter().flatten().all(|(key, value)| node.meta.label(key) == Some(value.as_str())) {
        return false;
    }
    if spec.affinity.is_none() {
        return true;
    }
    let labels: BTreeMap<String, String> =
        node.meta.labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    node_affinity::matches_node(None, spec.affinity.as_ref(), node.key.name(), &labels)
}

/// The taints of a Node. Kept with it, because every DaemonSet checks it.
#[derive(Deserialize)]
struct PartialNode {
    spec: Option<PartialNodeSpec>,
}

#[derive(Deserialize)]
struct PartialNodeSpec {
    taints: Option<Vec<Taint>>,
}

/// `None` if the Node cannot be parsed.
fn taints(node: &Object) -> Option<&[Taint]> {
    let node = node.summary(|json| serde_json::from_slice::<PartialNode>(json).ok()).as_ref()?;
    Some(node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default())
}

/// Whether two versions of a Node are the same to every DaemonSet.
pub(super) fn same_labels_and_taints(before: &Object, after: &Object) -> bool {
    before.meta.labels == after.meta.labels && taints(before) == taints(after)
}
