//! Decides whether a pod's replacement could run on another node. Each decision builds on the one before:
//!
//! - [`Mobility`] judges by volumes, and decides fencing. Nodes and leaders of all versions must agree on it.
//! - [`is_tied_to_node`] adds what the pod itself shows, and decides what starts after a boot without masters.
//! - [`Obstacle`] adds what only a leader knows, and decides early eviction.

use super::{ANNOTATION, Protection, has_identity};
use crate::volumes::HOSTNAME;
use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, PersistentVolume, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use std::fmt;

/// Where a pod's replacement can run, judging by its claims. Ordered: a pod's mobility is the maximum over its claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mobility {
    /// No claim ties it to a node.
    Movable,
    /// A claim is missing or unbound, or its volume is missing.
    Unknown,
    /// A claim's volume exists on one node only.
    Pinned,
}

impl Mobility {
    /// `claim_mobility` looks up a claim by name. Generic ephemeral volumes do not count, because a replacement gets
    /// new ones. A pod with a fencing annotation is `Movable`, so that the annotation decides.
    pub fn for_pod(pod: &Pod, claim_mobility: impl Fn(&str) -> Option<Self>) -> Self {
        if pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(ANNOTATION)) {
            return Self::Movable;
        }

        Self::for_claims(pod, claim_mobility)
    }

    fn for_claims(pod: &Pod, claim_mobility: impl Fn(&str) -> Option<Self>) -> Self {
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let claims = volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref());
        claims.map(|claim| claim_mobility(&claim.claim_name).unwrap_or(Self::Unknown)).max().unwrap_or(Self::Movable)
    }

    /// Pinned if the volume's node affinity names exactly one host.
    pub fn for_volume(volume: &PersistentVolume) -> Self {
        let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
        if required.is_some_and(names_one_host) { Self::Pinned } else { Self::Movable }
    }
}

/// Whether a replacement can run only on the pod's own node, whatever the pod's fencing mode. Selecting one host does
/// not tie a pod: its template may have been changed to another host since.
pub fn is_tied_to_node(pod: &Pod, claim_mobility: impl Fn(&str) -> Option<Mobility>) -> bool {
    let in_daemon_set = controller(pod).is_some_and(|owner| owner.kind == "DaemonSet");

    in_daemon_set || Mobility::for_claims(pod, claim_mobility) == Mobility::Pinned
}

/// Whether a node fences a pod that started before fencing was on. Only a pod that can fail over gains by it.
pub fn fences_while_running(pod: &Pod, mobility: Mobility, claim_mobility: impl Fn(&str) -> Option<Mobility>) -> bool {
    mobility == Mobility::Movable && !is_tied_to_node(pod, claim_mobility)
}

/// What a leader can look up about one pod.
pub trait FailoverLookup {
    /// `None` if the claim has no volume.
    fn claim_mobility(&self, claim: &str) -> Option<Mobility>;

    /// Whether the controller sets `spec.nodeName` itself.
    fn controller_names_node(&self, owner: &OwnerReference) -> bool;

    /// `None` if the pod's Node is gone.
    fn protection(&self, pod: &Pod) -> Option<Protection>;

    /// Whether another ready node accepts the pod and has room for it.
    fn has_other_node(&self, spec: &PodSpec) -> bool;
}

/// Why an early eviction would not help a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// See [`is_tied_to_node`].
    TiedToNode,
    /// Nothing would replace it.
    NoController,
    /// Its Job would lose the work done so far.
    StartedJob,
    /// Its replacement would get the same `spec.nodeName`.
    NamedNode,
    /// Its replacement would wait for a release that does not come, or share a volume with the lost node.
    Unprotected(Protection),
    /// No other node accepts it at present.
    NoOtherNode,
}

impl Obstacle {
    /// `None` if a controller replaces the pod and another node accepts the replacement.
    pub fn for_pod(pod: &Pod, lookup: &impl FailoverLookup) -> Option<Self> {
        if is_tied_to_node(pod, |claim| lookup.claim_mobility(claim)) {
            return Some(Self::TiedToNode);
        }

        let Some(owner) = controller(pod) else {
            return Some(Self::NoController);
        };

        let has_started = pod.status.as_ref().is_some_and(|status| status.start_time.is_some());
        if owner.kind == "Job" && has_started {
            return Some(Self::StartedJob);
        }

        if lookup.controller_names_node(owner) {
            return Some(Self::NamedNode);
        }

        let is_blocking = |protection: &Protection| match protection {
            Protection::Protected | Protection::UnboundClaim => false,
            Protection::UnrevocableVolume(_) => true,
            _ => owner.kind == "StatefulSet",
        };
        if has_identity(pod)
            && let Some(protection) = lookup.protection(pod).filter(is_blocking)
        {
            return Some(Self::Unprotected(protection));
        }

        (!lookup.has_other_node(pod.spec.as_ref()?)).then_some(Self::NoOtherNode)
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TiedToNode => "a local volume or a DaemonSet ties it to this node",
            Self::NoController => "no controller would replace it",
            Self::StartedJob => "its Job would lose the work done so far",
            Self::NamedNode => "its controller sets spec.nodeName",
            Self::Unprotected(protection) => return write!(f, "{protection}"),
            Self::NoOtherNode => "no other node accepts it and has room for it",
        })
    }
}

fn controller(pod: &Pod) -> Option<&OwnerReference> {
    pod.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))
}

fn names_one_host(selector: &NodeSelector) -> bool {
    let [term] = selector.node_selector_terms.as_slice() else {
        return false;
    };

    let selects_one_value = |requirements: &Option<Vec<NodeSelectorRequirement>>, key: &str| {
        requirements.iter().flatten().any(|requirement| {
            requirement.key == key && requirement.operator == "In" && requirement.values.iter().flatten().count() == 1
        })
    };

    selects_one_value(&term.match_expressions, HOSTNAME) || selects_one_value(&term.match_fields, "metadata.name")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_pod_is_tied_only_if_its_replacement_needs_the_same_host() {
        let affinity = |hosts: Value| {
            let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": hosts}]});
            let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
            json!({"affinity": {"nodeAffinity": required}})
        };
        let claim = |name: &str| json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]});

        for (kind, mut spec, expected) in [
            ("StatefulSet", json!({"nodeSelector": {HOSTNAME: "n1"}}), false),
            ("StatefulSet", affinity(json!(["n1"])), false),
            ("StatefulSet", claim("local"), true),
            ("DaemonSet", json!({}), true),
            ("StatefulSet", json!({"nodeName": "n1"}), false),
            ("StatefulSet", json!({"nodeSelector": {"disk": "ssd"}}), false),
            ("StatefulSet", affinity(json!(["n1", "n2"])), false),
            ("StatefulSet", claim("unbound"), false),
        ] {
            spec["containers"] = json!([]);
            let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": "db", "uid": "u", "controller": true});
            let metadata = json!({"ownerReferences": [owner], "annotations": {ANNOTATION: "kubernetes"}});
            let pod: Pod = serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap();

            let is_tied = is_tied_to_node(&pod, |name| (name == "local").then_some(Mobility::Pinned));
            assert_eq!(is_tied, expected, "{kind}: {spec}");
        }
    }

    #[test]
    fn only_single_host_volumes_are_pinned() {
        let term = |key: &str, operator: &str, values: Value| json!({ "matchExpressions": [{ "key": key, "operator": operator, "values": values }] });
        let host = |name: &str| term(HOSTNAME, "In", json!([name]));

        for (terms, expected) in [
            (json!([host("n1")]), Mobility::Pinned),
            (json!([host("n1"), host("n2")]), Mobility::Movable),
            (json!([term(HOSTNAME, "In", json!(["n1", "n2"]))]), Mobility::Movable),
            (json!([term(HOSTNAME, "NotIn", json!(["n1"]))]), Mobility::Movable),
            (json!([term("topology.kubernetes.io/zone", "In", json!(["a"]))]), Mobility::Movable),
        ] {
            let volume = json!({ "spec": { "nodeAffinity": { "required": { "nodeSelectorTerms": terms } } } });
            assert_eq!(Mobility::for_volume(&serde_json::from_value(volume).unwrap()), expected, "{terms}");
        }
    }
}
