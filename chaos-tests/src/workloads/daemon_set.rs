//! A DaemonSet. The pod watch records how many pods each node had; at the end each node must have one ready pod.

use super::{Context, NAMESPACE, Workload};
use crate::steps::BUSYBOX;
use anyhow::Result;
use async_trait::async_trait;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Counted from when all faults are healed.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub(super) struct DaemonSet;

fn manifest() -> String {
    format!(
        r#"
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: daemon}}
spec:
  selector: {{matchLabels: {{app: daemon}}}}
  template:
    metadata: {{labels: {{app: daemon}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{{name: c, image: {BUSYBOX}, command: [sleep, "1000000"]}}]
"#
    )
}

/// The number of ready DaemonSet pods on each node.
async fn ready_pods_per_node(c: &Context) -> Result<BTreeMap<String, usize>> {
    let nodes = c.get_from_any_master("/api/v1/nodes").await?;
    let pods =
        c.get_from_any_master(&format!("/api/v1/namespaces/{NAMESPACE}/pods?labelSelector=app%3Ddaemon")).await?;
    let count = |node: &Value| {
        let name = node["metadata"]["name"].as_str().unwrap_or_default();
        let pods = pods["items"].as_array().into_iter().flatten();
        let pods = pods.filter_map(|pod| super::pods::change(pod, Duration::ZERO));
        (name.to_owned(), pods.filter(|pod| pod.node == name && pod.ready && !pod.deleting).count())
    };
    Ok(nodes["items"].as_array().into_iter().flatten().map(count).collect())
}

#[async_trait]
impl Workload for DaemonSet {
    fn name(&self) -> &'static str {
        "daemon set"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        c.apply(manifest()).await?;
        c.kubectl("rollout status daemonset/daemon --timeout=120s --request-timeout=0").await.map(drop)
    }

    async fn run(&self, _: &Context) -> Result<()> {
        Ok(())
    }

    async fn finish(&self, c: &Context) -> Result<()> {
        let has_one_each = |daemons: &BTreeMap<String, usize>| daemons.values().all(|count| *count == 1);
        let daemons = c.sample_until(FINISH_TIMEOUT, POLL_INTERVAL, || ready_pods_per_node(c), has_one_each).await?;

        c.record.lock().daemon_pods = daemons;
        Ok(())
    }
}
