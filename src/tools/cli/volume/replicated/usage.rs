//! The space in use on mounted volumes. A copy sees only blocks, so this comes from the file system on the pod's node.

use super::Volume;
use futures::{StreamExt, stream};
use raftsman_client::connect::Cluster;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// People list volumes when a node is lost, and must not have to wait for that node.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_CONCURRENT_NODES: usize = 32;

/// Bytes by claim. It lacks the volumes of nodes that do not respond, or whose statistics the user may not read.
#[derive(Debug, Default)]
pub struct Usage(BTreeMap<String, u64>);

impl Usage {
    pub async fn read<'a>(cluster: &Cluster, volumes: impl IntoIterator<Item = &'a Volume>) -> Self {
        let nodes: BTreeSet<&str> = volumes.into_iter().filter_map(Volume::attached_to).collect();
        let requests: Vec<_> = nodes.into_iter().map(|node| read_summary(cluster, node)).collect();
        let summaries: Vec<_> = stream::iter(requests).buffer_unordered(MAX_CONCURRENT_NODES).collect().await;

        Self(summaries.iter().flatten().flat_map(used_by_claim).collect())
    }

    pub fn of(&self, volume: &Volume) -> Option<u64> {
        self.0.get(volume.claim.as_ref()?).copied()
    }
}

async fn read_summary(cluster: &Cluster, node: &str) -> Option<Value> {
    let path = format!("/api/v1/nodes/{}/proxy/stats/summary", crate::resources::escape(node));

    tokio::time::timeout(NODE_TIMEOUT, cluster.read(&path)).await.ok()?.ok()
}

fn used_by_claim(summary: &Value) -> impl Iterator<Item = (String, u64)> {
    let pods = summary["pods"].as_array().into_iter().flatten();

    pods.filter_map(|pod| pod["volume"].as_array()).flatten().filter_map(|volume| {
        let claim = &volume["pvcRef"];
        Some((format!("{}/{}", claim["namespace"].as_str()?, claim["name"].as_str()?), volume["usedBytes"].as_u64()?))
    })
}
