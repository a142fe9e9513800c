//! Topology domains: the values of one node label, interned as integers because plugins look them up for thousands of
//! nodes.

use super::nodes::{NodeId, Nodes};
use std::collections::HashMap;

/// A label value, numbered in order of first appearance.
pub type DomainId = u32;

/// Each node's domain for one topology key.
#[derive(Debug, Default)]
pub struct Topology {
    /// Indexed by [`NodeId`].
    nodes: Vec<Option<DomainId>>,
    /// The number of domains.
    pub count: usize,
}

impl Topology {
    pub fn new(nodes: &Nodes, key: &str) -> Self {
        let mut values: HashMap<&str, DomainId> = HashMap::new();
        let mut domains = Vec::new();
        for node in nodes.iter() {
            let Some(value) = node.label(key) else { continue };
            let next = values.len() as DomainId;
            let domain = *values.entry(value).or_insert(next);

            if domains.len() <= node.id {
                domains.resize(node.id + 1, None);
            }
            if let Some(slot) = domains.get_mut(node.id) {
                *slot = Some(domain);
            }
        }

        Self { nodes: domains, count: values.len() }
    }

    /// The domain of a node; nodes without the label are in none.
    pub fn domain_of(&self, node: NodeId) -> Option<DomainId> {
        self.nodes.get(node).copied().flatten()
    }
}
