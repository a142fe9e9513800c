//! The progress of rebalancing, stored on the ReplicaSet or ReplicationController so that it survives a leader change.

use super::Owner;
use raftsman_reconciler::Action;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

/// Holds the [`Record`] as JSON.
pub const ANNOTATION: &str = "raftsman.io/rebalance";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Record {
    /// The nodes that replicas were evicted from, each with the Unix time of the first eviction.
    pub lost_nodes: BTreeMap<String, i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub surge: Option<Surge>,
}

/// The one pod that may exist beyond `spec.replicas`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Surge {
    pub pod: String,
    pub returned_node: String,
}

impl Record {
    /// A malformed record counts as empty.
    pub fn from_annotations(annotations: Option<&BTreeMap<String, String>>) -> Self {
        let text = annotations.and_then(|all| all.get(ANNOTATION));
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn write(&self, owner: &Owner) -> Action {
        let text = serde_json::to_string(self).ok().filter(|_| !self.is_empty());
        Action::merge(&owner.subject.object, json!({ "metadata": { "annotations": { ANNOTATION: text } } }))
    }
}
