//! Finds a node that accepts the replacement of a lost node's pod. Pods with equal constraints share one search, and a
//! repeated search reads only the nodes that have changed.
//!
//! The search applies the scheduler's filters, but does not ask its extenders.

use super::{is_lost_node_taint, no_execute_taints};
use crate::NodeSummary;
use crate::fencing::bound_volume;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PodSpec};
use parking_lot::Mutex;
use raftsman_api::node_affinity::matches_node;
use raftsman_api::taints::tolerates;
use raftsman_api::volumes::is_reachable_from;
use raftsman_reconciler::objects::{self, NODES};
use raftsman_state::{Key, Object, View};
use serde_json::json;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Most searches that are cached. Beyond that, the cache starts over.
const MAX_SEARCHES: usize = 16_384;

#[derive(Default)]
pub(super) struct NodeSearch {
    /// By the constraints, as JSON.
    outcomes: Mutex<HashMap<String, Outcome>>,
}

#[derive(Clone)]
enum Outcome {
    Found(Key),
    /// No node matched at this revision.
    NoneAt(u64),
}

impl NodeSearch {
    /// Whether a ready node accepts the pod. Nodes that are tainted as lost, such as the pod's own, do not count.
    pub fn has_node_for(&self, namespace: &str, spec: &PodSpec, view: &View) -> bool {
        let claims = spec.volumes.iter().flatten().filter_map(|volume| volume.persistent_volume_claim.as_ref());
        let volumes: Vec<_> = claims.filter_map(|claim| bound_volume(namespace, &claim.claim_name, view)).collect();

        let node_affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
        let volume_affinities: Vec<_> =
            volumes.iter().filter_map(|volume| volume.spec.as_ref()?.node_affinity.as_ref()).collect();
        let constraints = json!([spec.node_selector, node_affinity, spec.tolerations, volume_affinities]).to_string();

        self.any_node(constraints, view, |node| is_suitable(node, spec, &volumes))
    }

    /// `matches` must depend only on `constraints` and the node.
    fn any_node(&self, constraints: String, view: &View, matches: impl Fn(&Object) -> bool) -> bool {
        let is_match = |key: &Key| view.get(key).is_some_and(|node| matches(node.as_ref()));

        let previous = self.outcomes.lock().get(&constraints).cloned();
        let changes = match previous {
            Some(Outcome::Found(node)) if is_match(&node) => return true,
            Some(Outcome::NoneAt(revision)) if revision >= view.revision() => return false,
            Some(Outcome::NoneAt(revision)) => view.changes_after(&NODES, revision).ok(),
            Some(Outcome::Found(_)) | None => None,
        };

        let node = match changes {
            Some(changes) => changes.map(|change| change.key()).find(|&key| is_match(key)),
            None => view.list(&NODES, None).map(|node| &node.key).find(|&key| is_match(key)),
        };

        let mut outcomes = self.outcomes.lock();
        if outcomes.len() >= MAX_SEARCHES {
            outcomes.clear();
        }
        outcomes.insert(constraints, node.cloned().map_or(Outcome::NoneAt(view.revision()), Outcome::Found));

        node.is_some()
    }
}

/// Decodes only a ready node that the node selector matches.
fn is_suitable(object: &Object, spec: &PodSpec, volumes: &[Arc<PersistentVolume>]) -> bool {
    let is_selected =
        spec.node_selector.iter().flatten().all(|(key, value)| object.meta.label(key) == Some(value.as_str()));
    if !is_selected || !NodeSummary::of(object).is_ready {
        return false;
    }

    objects::decode::<Node>(object).is_some_and(|node| {
        let is_lost = no_execute_taints(&node).iter().any(is_lost_node_taint);
        !is_lost && accepts(&node, spec) && volumes.iter().all(|volume| is_reachable_from(volume, &node))
    })
}

/// Whether the node satisfies the pod's required node affinity, and the pod tolerates its taints.
fn accepts(node: &Node, spec: &PodSpec) -> bool {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let no_labels = BTreeMap::new();
    let labels = node.metadata.labels.as_ref().unwrap_or(&no_labels);

    let taints = node.spec.iter().flat_map(|node_spec| node_spec.taints.iter().flatten());
    let is_tolerated = taints
        .filter(|taint| taint.effect != "PreferNoSchedule")
        .all(|taint| spec.tolerations.iter().flatten().any(|toleration| tolerates(toleration, taint)));

    is_tolerated && matches_node(None, spec.affinity.as_ref(), name, labels)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_reconciler::testing::Cluster;
    use std::cell::Cell;

    #[test]
    fn a_repeated_search_reads_only_changed_nodes() {
        let node = |name: &str| json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}});
        let mut cluster = Cluster::default();
        for name in ["a", "b", "c"] {
            cluster.put(node(name));
        }

        let search = NodeSearch::default();
        let search_and_count = |cluster: &Cluster| {
            let reads = Cell::new(0);
            let has_match = search.any_node(String::new(), &cluster.view(), |node| {
                reads.set(reads.get() + 1);
                node.key.name() == "wanted"
            });
            (has_match, reads.get())
        };

        assert_eq!(search_and_count(&cluster), (false, 3));
        assert_eq!(search_and_count(&cluster), (false, 0));

        let wanted = cluster.put(node("wanted"));
        assert_eq!(search_and_count(&cluster), (true, 1));
        assert_eq!(search_and_count(&cluster), (true, 1));

        cluster.remove(&wanted.key);
        assert_eq!(search_and_count(&cluster), (false, 3));
    }
}
