//! Whether a pod's replacement could run on another node. A pod that cannot move needs no fencing.

use super::ANNOTATION;
use crate::volumes::HOSTNAME;
use k8s_openapi::api::core::v1::{NodeSelectorRequirement, PersistentVolume, Pod};

/// What a pod's claims say about where its replacement can run. Ordered: the greatest of its claims is the pod's.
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
    /// Of a pod; `of_claim` is given the names of its claims. Generic ephemeral volumes do not count, because a replacement
    /// gets new ones. A pod that chose its fencing by annotation is treated as it chose.
    pub fn of_pod(pod: &Pod, of_claim: impl Fn(&str) -> Option<Self>) -> Self {
        if pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(ANNOTATION)) {
            return Self::Movable;
        }
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let claims = volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref());
        claims.map(|claim| of_claim(&claim.claim_name).unwrap_or(Self::Unknown)).max().unwrap_or(Self::Movable)
    }

    /// Pinned if the volume's node affinity names exactly one host.
    pub fn of_volume(volume: &PersistentVolume) -> Self {
        let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
        let Some([term]) = required.map(|required| required.node_selector_terms.as_slice()) else {
            return Self::Movable;
        };
        let names_one = |requirements: &Option<Vec<NodeSelectorRequirement>>, key: &str| {
            let mut requirements = requirements.iter().flatten();
            requirements.any(|one| one.key == key && one.operator == "In" && one.values.iter().flatten().count() == 1)
        };
        let pinned = names_one(&term.match_expressions, HOSTNAME) || names_one(&term.match_fields, "metadata.name");
        if pinned { Self::Pinned } else { Self::Movable }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn only_a_volume_of_exactly_one_host_pins() {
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
            assert_eq!(Mobility::of_volume(&serde_json::from_value(volume).unwrap()), expected, "{terms}");
        }
    }
}
