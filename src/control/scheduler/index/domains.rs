//! The nodes that are eligible for a topology spread constraint, and their number of domains.

use super::nodes::Nodes;
use crate::constraint::SpreadConstraint;
use crate::plugins::taint_toleration;
use crate::pod_info::Placement;
use parking_lot::Mutex;
use raftsman_api::node_affinity;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

const CACHE_CAPACITY: usize = 512;

/// The eligible nodes of one constraint.
#[derive(Debug, Default)]
pub struct Domains {
    /// Indexed by [`super::NodeId`].
    nodes: Vec<bool>,
    /// The number of distinct values of the topology key among them.
    pub count: usize,
    honors_taints: bool,
}

impl Domains {
    pub fn contains(&self, node: super::NodeId) -> bool {
        self.nodes.get(node) == Some(&true)
    }
}

/// Caches results until a node changes. All pods of a workload share one entry.
#[derive(Default)]
pub struct DomainCache(Mutex<HashMap<String, Arc<Domains>>>);

impl DomainCache {
    /// Called when a node changes.
    pub fn clear(&mut self) {
        self.0.get_mut().clear();
    }

    /// Whether a change to a node's taints can change a cached result. By default, constraints ignore taints.
    pub fn depends_on_taints(&self) -> bool {
        self.0.lock().values().any(|domains| domains.honors_taints)
    }

    /// The eligible nodes for one of a pod's constraints. They must have the topology `keys` of all its constraints.
    pub fn get(
        &self,
        nodes: &Nodes,
        constraint: &SpreadConstraint,
        keys: &[&str],
        placement: &Placement,
    ) -> Arc<Domains> {
        let affinity = constraint.honors_affinity.then_some((&placement.node_selector, &placement.affinity));
        let tolerations = constraint.honors_taints.then_some(&placement.tolerations);
        let cache_key = format!("{} {keys:?} {affinity:?} {tolerations:?}", constraint.key());
        if let Some(cache) = self.0.lock().get(&cache_key) {
            return cache.clone();
        }

        let mut domains = Domains { honors_taints: constraint.honors_taints, ..Domains::default() };
        let mut values: HashSet<&str> = HashSet::new();
        for node in nodes.iter() {
            let is_eligible = keys.iter().all(|key| node.labels.contains_key(*key))
                && affinity.is_none_or(|(selector, affinity)| {
                    node_affinity::matches_node(Some(selector), affinity.as_ref(), &node.name, &node.labels)
                })
                && tolerations.is_none_or(|all| taint_toleration::untolerated(all, &node.taints).is_none());
            if is_eligible {
                if domains.nodes.len() <= node.id {
                    domains.nodes.resize(node.id + 1, false);
                }
                domains.nodes[node.id] = true;
                values.extend(node.label(constraint.key()));
            }
        }

        domains.count = values.len();
        let domains = Arc::new(domains);

        let mut cache = self.0.lock();
        if cache.len() >= CACHE_CAPACITY {
            cache.clear();
        }
        cache.insert(cache_key, domains.clone());

        domains
    }
}
