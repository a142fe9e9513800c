//! A light writer on a replicated volume, in endurance runs.
//!
//! Each round has a new pod, but the claim stays. A node's volume process exits with its last copy, and would take its
//! leaks with it.

use super::{Context, Workload};
use crate::checks::endurance::EnduranceRecord;
use crate::steps::replicated::block_writer::{BlockWriter, Profile};
use anyhow::{Context as _, Result, ensure};
use async_trait::async_trait;
use parking_lot::Mutex;
use raftsman_api::replicated::{HealthState, RECORD_ANNOTATION, Record};
use raftsman_backup::volumes::BACKUP_ANNOTATION;
use serde_json::{Value, json};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;

pub(crate) use crate::steps::replicated::workload::NAME;

pub(crate) const NAMESPACE: &str = "chaos-volume";

const LIGHT: Profile = Profile {
    volume_size: "32Mi",
    blocks: 512,
    // Prefilling would overwrite the previous round's blocks before they are checked.
    prefilled_blocks: 0,
    max_blocks_per_write: 4,
    write_interval: Duration::from_millis(200),
    // In the range that no Service gets at random.
    node_port: 30081,
};
/// The volume, the 36 MiB of its log's files, and a margin.
pub(crate) const MAX_COPY_BYTES: u64 = 80 << 20;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct ReplicatedVolume {
    pub(crate) writer: Arc<BlockWriter>,
    volume_name: OnceLock<String>,
    record: Arc<Mutex<EnduranceRecord>>,
}

/// Backups cover the claim, but none that is restored beside it.
fn manifest() -> Result<String> {
    let metadata = json!({ "name": NAMESPACE, "annotations": { BACKUP_ANNOTATION: "false" } });
    let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata });

    let workload = LIGHT.workload();
    let mut claim: Value = serde_json::from_str(&workload.claim())?;
    claim["metadata"]["annotations"] = json!({ BACKUP_ANNOTATION: "true" });

    let items = [namespace, claim, workload.controller(), LIGHT.service()];
    Ok(json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string())
}

/// The name of the volume of a claim in [`NAMESPACE`].
pub(super) async fn volume_of(c: &Context, claim: &str) -> Result<String> {
    let path = format!("/api/v1/namespaces/{NAMESPACE}/persistentvolumeclaims/{claim}");
    let object = c.get_from_any_master(&path).await?;

    object["spec"]["volumeName"].as_str().map(str::to_owned).with_context(|| format!("claim {claim} is not bound"))
}

impl ReplicatedVolume {
    pub(crate) fn new(record: Arc<Mutex<EnduranceRecord>>) -> Self {
        Self { writer: Arc::new(BlockWriter::new(LIGHT)), volume_name: OnceLock::new(), record }
    }

    pub(crate) fn volume_name(&self) -> Result<&str> {
        self.volume_name.get().map(String::as_str).context("the replicated volume has not been created")
    }

    async fn ensure_healthy(&self, c: &Context) -> Result<()> {
        let volume = c.get_from_any_master(&format!("/api/v1/persistentvolumes/{}", self.volume_name()?)).await?;
        let record = volume["metadata"]["annotations"][RECORD_ANNOTATION].as_str().context("it has no record")?;
        let Record { health, .. } = serde_json::from_str::<Record>(record)?;

        ensure!(health.state == HealthState::Healthy, "it is {:?}: {}", health.state, health.message);
        Ok(())
    }
}

#[async_trait]
impl Workload for ReplicatedVolume {
    fn name(&self) -> &'static str {
        "replicated volume"
    }

    /// It must still write during the round's last backup.
    fn is_watcher(&self) -> bool {
        true
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        let cluster = c.cluster.clone();
        let manifest = manifest()?;
        let apply = move || cluster.kubectl_with(&["-n", NAMESPACE, "apply", "-f", "-"], &manifest);
        tokio::task::spawn_blocking(apply).await??.ok()?;

        let rollout = format!("-n {NAMESPACE} rollout status deployment/{NAME} --timeout=120s --request-timeout=0");
        c.kubectl(&rollout).await?;

        let volume = volume_of(c, NAME).await?;
        self.volume_name.get_or_init(|| volume);
        Ok(())
    }

    async fn run(&self, c: &Context) -> Result<()> {
        let writes_before = self.writer.writes();
        let writer = Arc::clone(&self.writer);
        let cluster = c.cluster.clone();
        let seed = c.uptime().as_secs();

        // The thread writes until the sender is dropped, so it also ends if this task is cancelled.
        let (running, stopped) = mpsc::channel::<()>();
        let writing = tokio::task::spawn_blocking(move || {
            writer.write_while(&cluster, seed, |_| {
                let _ = stopped.recv();
                Ok(())
            })
        });

        while !c.is_closed() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        drop(running);

        let checked = writing.await?;
        self.record.lock().volume_writes = Some(checked.map(|()| self.writer.writes() - writes_before));
        Ok(())
    }

    async fn finish(&self, c: &Context) -> Result<()> {
        let health = c.retry("wait for three healthy copies", || self.ensure_healthy(c)).await;

        self.record.lock().volume_health = Some(health);
        Ok(())
    }
}
