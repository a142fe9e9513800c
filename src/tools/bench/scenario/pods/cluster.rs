//! Runs pods on a local cluster, timed from the API request to the watch event.

use super::PodRunner;
use crate::cluster::{LocalHosts, LocalOptions, PAUSE_IMAGE};
use anyhow::Context;
use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, stream};
use http::Method;
use raftsman_client::connect::{Cluster, Lines};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;

const PODS: &str = "/api/v1/namespaces/default/pods";
const JSON: &str = "application/json";
const MAX_CONCURRENT_REQUESTS: usize = 16;

/// Three masters and three nodes, torn down on drop.
pub(super) struct LocalCluster {
    api: Cluster,
    watch: Lines,
    running: BTreeSet<String>,
    _hosts: LocalHosts,
}

impl LocalCluster {
    pub(super) async fn up(dir: &Path, options: &LocalOptions) -> anyhow::Result<Self> {
        let (hosts, api) = LocalHosts::up(dir, options).await?;
        let watch = api.lines(&format!("{PODS}?watch=true"), JSON).await?;
        Ok(Self { api, watch, running: BTreeSet::new(), _hosts: hosts })
    }

    async fn wait_for_running(&mut self, count: usize) -> anyhow::Result<()> {
        while self.running.len() != count {
            let line = self.watch.next().await?.context("the pod watch ended")?;
            let event: Value = serde_json::from_slice(&line)?;
            let pod = &event["object"];
            let kind = event["type"].as_str();
            let name = pod["metadata"]["name"].as_str().unwrap_or_default();

            if kind == Some("DELETED") {
                self.running.remove(name);
            } else if pod["status"]["phase"] == "Running" {
                self.running.insert(name.to_owned());
            }
        }

        Ok(())
    }
}

#[async_trait(?Send)]
impl PodRunner for LocalCluster {
    async fn start(&mut self, count: u16) -> anyhow::Result<()> {
        let spec = json!({ "containers": [{ "name": "c", "image": PAUSE_IMAGE }] });
        let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "generateName": "bench-" }, "spec": spec });
        let requests = stream::iter(0..count).map(|_| self.api.write(Method::POST, PODS, JSON, &pod));
        requests.buffer_unordered(MAX_CONCURRENT_REQUESTS).try_for_each(|_| async { Ok(()) }).await?;
        self.wait_for_running(count.into()).await
    }

    async fn remove(&mut self) -> anyhow::Result<()> {
        self.api.write(Method::DELETE, PODS, JSON, &json!({ "apiVersion": "v1", "kind": "DeleteOptions" })).await?;
        self.wait_for_running(0).await
    }
}
