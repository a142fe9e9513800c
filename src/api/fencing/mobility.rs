//! Whether a pod's replacement could run on another node. A pod that cannot move needs no fencing.

use super::ANNOTATION;
use crate::volumes::HOSTNAME;
use k8s_openapi::api::core::v1::{NodeSelectorRequirement, PersistentVolume, Pod};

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
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let claims = volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref());
        claims.map(|claim| claim_mobility(&claim.claim_name).unwrap_or(Self::Unknown)).max().unwrap_or(Self::Movable)
    }

    /// Pinned if the volume's node affinity names exactly one host.
    pub fn for_volume(volume: &PersistentVolume) -> Self {
        let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
        let Some([term]) = required.map(|required| required.node_selector_terms.as_slice()) else {
            return Self::Movable;
        };
        let selects_one_value = |requirements: &Option<Vec<NodeSelectorRequirement>>, key: &str| {
            let mut requirements = requirements.iter().flatten();
            requirements.any(|requirement| {
                requirement.key == key
                    && requirement.operator == "In"
                    && requirement.values.iter().flatten().count() == 1
            })
        };
        let pinned = selects_one_value(&term.match_expressions, HOSTNAME)
            || selects_one_value(&term.match_fields, "metadata.name");
        if pinned { Self::Pinned } else { Self::Movable }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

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
