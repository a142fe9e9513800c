//! Volumes that nodes hold and the API does not know, as after a restore of the masters.

use k8s_openapi::api::core::v1::Node;
use raftsman_api::replicated::NodeStorage;
use serde_json::Value;
use std::collections::BTreeMap;

/// The copies that share a name and a history. A forced recovery leaves two histories of one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Orphan {
    pub name: String,
    /// `None` for copies that do not run.
    pub lineage: Option<u64>,
    pub size: u64,
    pub nodes: Vec<String>,
}

pub fn reported_by(nodes: &[Value]) -> Vec<Orphan> {
    let mut orphans = BTreeMap::new();

    for node in nodes.iter().filter_map(|node| raftsman_decode::typed::<Node>(node).ok()) {
        for (name, copy) in NodeStorage::of(&node).unwrap_or_default().orphans {
            let empty = Orphan { name: name.clone(), lineage: copy.lineage, size: 0, nodes: Vec::new() };
            let orphan = orphans.entry((name, copy.lineage)).or_insert(empty);

            // A copy may have missed an expansion.
            orphan.size = orphan.size.max(copy.size);
            orphan.nodes.extend(node.metadata.name.clone());
        }
    }

    orphans.into_values().collect()
}
