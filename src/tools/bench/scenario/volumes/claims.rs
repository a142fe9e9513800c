//! Claims and the pods that hold them, on a local cluster.

use super::{WAIT_TIMEOUT, wait_until};
use crate::cluster::{LocalHosts, LocalOptions, PAUSE_IMAGE};
use anyhow::{Context, ensure};
use http::Method;
use raftsman_api::replicated::{CLASS, COPIES_DIR, HealthState, MOUNTS_DIR, RECORD_ANNOTATION, Record};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_client::connect::Cluster;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const PODS: &str = "/api/v1/namespaces/default/pods";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const JSON: &str = "application/json";

/// All pods run here, which makes it the node that pays most for its volumes.
pub(super) const POD_NODE: &str = "n1";
const REBUILT_NODE: &str = "n3";

pub(super) struct Claims {
    api: Cluster,
    dir: PathBuf,
    pub hosts: LocalHosts,
}

impl Claims {
    pub async fn up(dir: &Path, options: &LocalOptions) -> anyhow::Result<Self> {
        let (hosts, api) = LocalHosts::up(dir, options).await?;

        Ok(Self { api, dir: dir.to_owned(), hosts })
    }

    pub async fn create(&self, name: &str, class: &str, size: &str) -> anyhow::Result<()> {
        let spec = json!({
            "storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": size } },
        });
        let claim =
            json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": name }, "spec": spec });

        self.api.write(Method::POST, CLAIMS, JSON, &claim).await?;
        Ok(())
    }

    /// Returns once the pod runs.
    pub async fn start_pod(&self, name: &str, claims: &[String]) -> anyhow::Result<()> {
        let mounts = claims.iter().map(|claim| json!({ "name": claim, "mountPath": format!("/{claim}") }));
        let volumes =
            claims.iter().map(|claim| json!({ "name": claim, "persistentVolumeClaim": { "claimName": claim } }));
        let spec = json!({
            "nodeSelector": { "kubernetes.io/hostname": POD_NODE },
            "containers": [{ "name": "c", "image": PAUSE_IMAGE, "volumeMounts": Value::from_iter(mounts) }],
            "volumes": Value::from_iter(volumes),
        });
        let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name }, "spec": spec });
        self.api.write(Method::POST, PODS, JSON, &pod).await?;

        wait_until(WAIT_TIMEOUT, async || {
            let pod = self.api.read(&format!("{PODS}/{name}")).await?;
            ensure!(pod.text("status.phase") == "Running", "pod {name} does not run: {}", pod.at("status"));
            Ok(())
        })
        .await
    }

    async fn volume_name(&self, claim: &str) -> anyhow::Result<String> {
        Ok(self.api.read(&format!("{CLAIMS}/{claim}")).await?.text("spec.volumeName").to_owned())
    }

    async fn record(&self, volume: &str) -> anyhow::Result<Record> {
        let volume = self.api.read(&format!("{VOLUMES}/{volume}")).await?;

        Ok(serde_json::from_str(meta::annotation(&volume, RECORD_ANNOTATION).context("the volume has no record")?)?)
    }

    /// The directory that the pod has mounted, for a claim with the name of its class.
    pub async fn host_path(&self, class: &str) -> anyhow::Result<PathBuf> {
        let node = self.dir.join(POD_NODE).join("node");
        let volume = self.volume_name(class).await?;
        if class != CLASS {
            return Ok(node.join("local-path").join(volume));
        }

        let mut mounts = std::fs::read_dir(node.join(MOUNTS_DIR))?.flatten();
        let mount = mounts.find(|entry| entry.file_name().to_string_lossy().starts_with(&volume));
        Ok(mount.context("the volume is not mounted")?.path().join("mount"))
    }

    /// Deletes the pod of the claim's name, and waits until the volume is free.
    pub async fn detach(&self, claim: &str) -> anyhow::Result<()> {
        let volume = self.volume_name(claim).await?;
        self.delete_collection(PODS).await?;

        wait_until(WAIT_TIMEOUT, async || {
            ensure!(self.record(&volume).await?.attachment.is_none(), "volume {volume} stays attached");
            Ok(())
        })
        .await
    }

    /// Returns once the copies are gone.
    pub async fn delete_all(&self) -> anyhow::Result<()> {
        self.delete_collection(PODS).await?;
        self.delete_collection(CLAIMS).await?;
        self.wait_until_empty(VOLUMES).await
    }

    async fn delete_collection(&self, path: &str) -> anyhow::Result<()> {
        self.api.write(Method::DELETE, path, JSON, &json!({ "apiVersion": "v1", "kind": "DeleteOptions" })).await?;
        self.wait_until_empty(path).await
    }

    async fn wait_until_empty(&self, path: &str) -> anyhow::Result<()> {
        wait_until(WAIT_TIMEOUT, async || {
            ensure!(self.api.read(path).await?.list("items").is_empty(), "{path} is not empty");
            Ok(())
        })
        .await
    }

    /// The time from the creation of an empty copy until the volume is healthy, without the time to notice the loss.
    pub async fn rebuild(&self, claim: &str) -> anyhow::Result<Duration> {
        let volume = self.volume_name(claim).await?;
        let copy = self.dir.join(REBUILT_NODE).join("node").join(COPIES_DIR).join(&volume);
        let wait_for_state = async |wanted: HealthState| {
            wait_until(WAIT_TIMEOUT, async || {
                let health = self.record(&volume).await?.health;
                ensure!(health.state == wanted, "volume {volume} is not {wanted:?}: {health:?}");
                Ok(())
            })
            .await
        };

        self.hosts.change("kill", REBUILT_NODE)?;
        std::fs::remove_dir_all(&copy).with_context(|| copy.display().to_string())?;
        wait_for_state(HealthState::Degraded).await?;

        self.hosts.change("start", REBUILT_NODE)?;
        wait_until(WAIT_TIMEOUT, async || copy.metadata().context("no copy is created")).await?;

        let start = Instant::now();
        wait_for_state(HealthState::Healthy).await?;
        Ok(start.elapsed())
    }
}
