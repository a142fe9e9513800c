//! The order in which nodes are searched: round-robin across zones, so that a partial search covers all zones, and by
//! name within a zone.
//!
//! Mirrors Kubernetes' `pkg/scheduler/backend/cache/node_tree.go`.

use super::nodes::{NodeAttributes, NodeId};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Zone {
    region: String,
    name: String,
}

/// Adding or removing a node takes O(log nodes). The flat list is built when a search next needs it.
#[derive(Default)]
pub struct NodeOrder {
    /// No zone is empty.
    zones: BTreeMap<Zone, BTreeMap<Arc<str>, NodeId>>,
    len: usize,
    ids: OnceLock<Vec<NodeId>>,
}

fn zone_of(node: &NodeAttributes) -> Zone {
    Zone { region: node.region().to_owned(), name: node.zone().to_owned() }
}

impl NodeOrder {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn insert(&mut self, node: &NodeAttributes, id: NodeId) {
        let previous = self.zones.entry(zone_of(node)).or_default().insert(node.name.clone(), id);
        self.len += usize::from(previous.is_none());
        self.ids = OnceLock::new();
    }

    /// Does nothing if the node is not in its zone.
    pub fn remove(&mut self, node: &NodeAttributes) {
        let zone = zone_of(node);
        let Some(nodes) = self.zones.get_mut(&zone) else { return };
        if nodes.remove(&node.name).is_none() {
            return;
        }
        if nodes.is_empty() {
            self.zones.remove(&zone);
        }
        self.len -= 1;
        self.ids = OnceLock::new();
    }

    pub fn ids(&self) -> &[NodeId] {
        self.ids.get_or_init(|| {
            let mut ids = Vec::with_capacity(self.len);
            let mut rotation: VecDeque<_> = self.zones.values().map(BTreeMap::values).collect();
            while let Some(mut nodes) = rotation.pop_front() {
                let Some(id) = nodes.next() else { continue };
                ids.push(*id);
                rotation.push_back(nodes);
            }
            ids
        })
    }

    #[cfg(test)]
    pub fn is_built(&self) -> bool {
        self.ids.get().is_some()
    }
}
