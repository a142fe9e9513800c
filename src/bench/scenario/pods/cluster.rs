//! Pods of a local cluster, from the request to what a watch tells.

use super::{IMAGE, Runner};
use anyhow::{Context, ensure};
use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, stream};
use http::Method;
use raftsman_cli::connect::{Cluster, Lines};
use raftsman_cli::kubeconfig::Target;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const NAME: &str = "bench";
const PODS: &str = "/api/v1/namespaces/default/pods";
const JSON: &str = "application/json";
/// Requests under way.
const AT_ONCE: usize = 16;

/// Three masters and three nodes, which go when this is dropped.
pub(super) struct LocalCluster {
    api: Cluster,
    watch: Lines,
    running: BTreeSet<String>,
    _hosts: Hosts,
}

struct Hosts(PathBuf);

impl Hosts {
    fn command(&self, verb: &str) -> std::io::Result<std::process::Command> {
        let mut command = std::process::Command::new(std::env::current_exe()?);
        command.args([verb, "--name", NAME, "--dir"]).arg(&self.0).env_remove("KUBECONFIG");
        Ok(command)
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        if !self.command("down").and_then(|mut down| down.output()).is_ok_and(|output| output.status.success()) {
            eprintln!("something may be left: raftsman down --name {NAME} --dir {}", self.0.display());
        }
    }
}

impl LocalCluster {
    pub(super) async fn up(dir: &Path, image: &Path) -> anyhow::Result<Self> {
        // Its `down` would end somebody else's.
        ensure!(!Path::new(&format!("/run/netns/{NAME}-m1")).exists(), "a local cluster is named {NAME} already");
        let hosts = Hosts(dir.to_owned());
        let up = hosts.command("up")?.args(["--no-sample", "--image"]).arg(image).output()?;
        ensure!(up.status.success(), "raftsman up: {}", String::from_utf8_lossy(&up.stderr).trim());
        let api =
            Cluster::open(&Target { kubeconfig: Some(dir.join("admin.kubeconfig")), ..Target::default() }).await?;
        let watch = api.lines(&format!("{PODS}?watch=true"), JSON).await?;
        Ok(Self { api, watch, running: BTreeSet::new(), _hosts: hosts })
    }

    async fn until(&mut self, count: usize) -> anyhow::Result<()> {
        while self.running.len() != count {
            let line = self.watch.next().await.map_err(anyhow::Error::msg)?.context("the watch of pods has ended")?;
            let event: Value = serde_json::from_slice(&line)?;
            let (pod, kind) = (&event["object"], event["type"].as_str());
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
impl Runner for LocalCluster {
    async fn start(&mut self, count: u16) -> anyhow::Result<()> {
        let spec = json!({ "containers": [{ "name": "c", "image": IMAGE }] });
        let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "generateName": "bench-" }, "spec": spec });
        let made = stream::iter(0..count).map(|_| self.api.write(Method::POST, PODS, JSON, &pod));
        made.buffer_unordered(AT_ONCE).try_for_each(|_| async { Ok(()) }).await?;
        self.until(count.into()).await
    }

    async fn remove(&mut self) -> anyhow::Result<()> {
        self.api.write(Method::DELETE, PODS, JSON, &json!({ "apiVersion": "v1", "kind": "DeleteOptions" })).await?;
        self.until(0).await
    }
}
