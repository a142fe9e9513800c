//! The taints of the cluster file, on Nodes that already exist.
//!
//! The signed inventory says which taints a deployment has set. The host's own word would let it shed any taint.

use crate::observe::ClusterView;
use http::Method;
use raftsman_client::connect::Cluster;
use raftsman_config::{ClusterFile, NodeTaint};
use serde_json::json;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaintChange {
    pub node: String,
    pub add: Vec<NodeTaint>,
    pub remove: Vec<NodeTaint>,
}

/// Only changes of the file count, so a taint that a controller has removed does not come back.
pub fn changes(file: &ClusterFile, view: &ClusterView) -> Vec<TaintChange> {
    let mut changes = Vec::new();

    for host in file.hosts.iter().filter(|host| view.nodes.contains_key(&host.name)) {
        let deployed = view.inventory.get(&host.name).map(|entry| entry.taints.as_slice()).unwrap_or_default();
        let add = difference(&host.taints, deployed);
        let remove = difference(deployed, &host.taints);

        if !add.is_empty() || !remove.is_empty() {
            changes.push(TaintChange { node: host.name.clone(), add, remove });
        }
    }

    changes
}

fn difference(all: &[NodeTaint], except: &[NodeTaint]) -> Vec<NodeTaint> {
    all.iter().filter(|taint| !except.contains(taint)).cloned().collect()
}

impl TaintChange {
    pub fn describe(&self) -> String {
        let added = self.add.iter().map(|taint| format!("add {}:{:?}", taint.key, taint.effect));
        let actions: Vec<String> =
            added.chain(self.remove.iter().map(|taint| format!("remove {}:{:?}", taint.key, taint.effect))).collect();

        format!("{}: change taints ({})", self.node, actions.join(", "))
    }

    /// Fails with a conflict if the Node changes meanwhile.
    pub async fn apply(&self, api: &Cluster) -> anyhow::Result<()> {
        let path = format!("/api/v1/nodes/{}", self.node);
        let node = api.read(&path).await?;

        let mut taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
        for replaced in self.add.iter().chain(&self.remove).map(|taint| json!(taint)) {
            taints.retain(|taint| taint["key"] != replaced["key"] || taint["effect"] != replaced["effect"]);
        }
        taints.extend(self.add.iter().map(|taint| json!(taint)));

        let version = &node["metadata"]["resourceVersion"];
        let patch = json!({ "metadata": { "resourceVersion": version }, "spec": { "taints": taints } });
        api.write(Method::PATCH, &path, "application/merge-patch+json", &patch).await?;

        Ok(())
    }
}
