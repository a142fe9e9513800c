//! What a member tells the hub about itself with each heartbeat, and how its ClusterProfile shows that.

use super::{HEALTHY_CONDITION, json_of};
use jiff::Timestamp;
use raftsman_api::version::GIT_VERSION;
use raftsman_apimachinery::value::At;
use raftsman_apimachinery::{conditions, meta, time};
use raftsman_reconciler::objects::NODES;
use raftsman_state::View;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(super) const NODES_CONDITION: &str = "NodesHealthy";
const MAX_VERSION_CHARS: usize = 64;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterFacts {
    pub version: String,
    /// `None` for a cluster without nodes.
    pub has_ready_node: Option<bool>,
}

impl ClusterFacts {
    pub fn read(view: &View) -> Self {
        let mut nodes = view.list(&NODES, None).peekable();
        let has_nodes = nodes.peek().is_some();
        let has_ready_node = has_nodes.then(|| nodes.any(|node| meta::condition_is_true(&json_of(node), "Ready")));

        Self { version: GIT_VERSION.to_owned(), has_ready_node }
    }

    /// The merge patch for a profile's status, if it changes. It waits for the health condition, which stays the first.
    pub fn status_patch(&self, profile: &Value, cluster_set: &str, now: Timestamp) -> Option<Value> {
        meta::condition(profile, HEALTHY_CONDITION)?;

        let since = time::format_seconds(now);
        let condition = |kind: &str, status: &str, reason: &str, message: &str| json!({ "type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": since });
        let joined = condition("Joined", "True", "Registered", "the cluster has joined the federation");
        let nodes = match self.has_ready_node {
            Some(true) => condition(NODES_CONDITION, "True", "NodeReady", "at least one node is ready"),
            Some(false) => condition(NODES_CONDITION, "False", "NoNodeReady", "none of the cluster's nodes is ready"),
            None => condition(NODES_CONDITION, "Unknown", "NoNodeReported", "the cluster reports no nodes"),
        };

        let mut properties = profile.list("status.properties").to_vec();
        for (name, value) in [("cluster.clusterset.k8s.io", meta::name(profile)), ("clusterset.k8s.io", cluster_set)] {
            if !properties.iter().any(|property| property.text("name") == name) {
                properties.push(json!({ "name": name, "value": value }));
            }
        }

        let version: String = self.version.chars().filter(char::is_ascii_graphic).take(MAX_VERSION_CHARS).collect();
        let status = json!({
            "conditions": conditions::with(profile, [joined, nodes]),
            "properties": properties,
            "version": { "kubernetes": version.trim_start_matches('v') },
        });

        let is_changed = status.as_object()?.iter().any(|(name, value)| profile.at("status").at(name) != value);
        let metadata = json!({ "resourceVersion": profile.at("metadata.resourceVersion") });

        is_changed.then(|| json!({ "metadata": metadata, "status": status }))
    }
}
