//! Copies a group of volumes as of one instant.
//!
//! A directory cannot fix an instant by itself, so its writers must stop. A first pass copies the volumes while their pods
//! run. If nothing has changed meanwhile, that is the copy. Otherwise the pods are frozen for a second pass, which reads
//! only the changed files. Should the freeze run out, the pass goes on, and the copy is reported as not consistent.
//!
//! [`Backup::copy`] takes any directory. A volume that can present a still image of itself needs only that one call.

use crate::error::JobError;
use crate::hooks::HookOutcome;
use crate::scan::{Baseline, Survey};
use crate::workspace::{VOLUME, Workspace};
use crate::{Node, on_path};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_volumes::DirectoryState;
use raftsman_proto::v1::{VolumeBackupJob, VolumeBackupResult, VolumeSnapshot};
use raftsman_restic::Process;
use raftsman_runtime::FrozenPod;
use raftsman_runtime::interface::{ContainerPhase, RuntimeError};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

struct Source {
    directory: PathBuf,
    baseline: Baseline,
}

struct Backup<'a> {
    node: &'a Node,
    workspace: &'a Workspace,
    job: &'a VolumeBackupJob,
    /// In the order of the job's volumes.
    sources: Vec<Source>,
    cancel: &'a CancellationToken,
}

/// The pods and containers that can write to the volumes.
#[derive(Debug, Default)]
struct Writers {
    /// The UIDs of the pods with a running container.
    pods: BTreeSet<String>,
    /// The IDs of the containers that run or have run.
    started: BTreeSet<String>,
}

/// Why the volumes may have changed during the second pass.
#[derive(Debug, thiserror::Error)]
enum Inconsistency {
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error("copying the changed files took longer than backup.freezeTimeout, which is {0:?}")]
    FreezeExpired(Duration),
    #[error("a container was started or thawed while the changed files were copied")]
    NewWriter,
}

/// The last line of `restic backup --json`.
#[derive(Deserialize)]
struct Summary {
    snapshot_id: String,
    total_bytes_processed: u64,
}

pub(crate) async fn run(
    node: &Node,
    workspace: &Workspace,
    job: &VolumeBackupJob,
    cancel: &CancellationToken,
) -> Result<VolumeBackupResult, JobError> {
    let mut sources = Vec::new();
    for volume in &job.volumes {
        let local = node.find(volume).await?;
        if local.state != DirectoryState::Present {
            return Err(JobError::NoData(local.directory));
        }

        let baseline = on_path(&local.directory, Baseline::establish).await?;
        sources.push(Source { directory: local.directory, baseline });
    }

    Backup { node, workspace, job, sources, cancel }.run().await
}

impl Backup<'_> {
    async fn run(&self) -> Result<VolumeBackupResult, JobError> {
        let mut first = Vec::new();
        for (index, volume) in self.job.volumes.iter().enumerate() {
            first.push(self.copy_source(index, &volume.snapshot).await?);
        }

        // Whatever happens from here on, the post hooks must run.
        let budget = self.job.hook_budget_ms.map_or(Duration::MAX, Duration::from_millis);
        let hooks = self.node.hooks.start(self.running_pods().await, budget).await;

        if let Some(surveys) = self.surveys_if_unchanged(&first).await {
            return Ok(result(first, &surveys, None, hooks.finish().await));
        }

        let mut second_pass = pin!(self.second_pass(&first));
        let mut finished = None;
        let held = self.while_frozen(async { finished = Some((&mut second_pass).await) }).await;
        let hooks = hooks.finish().await;

        let second = match finished {
            Some(second) => second?,
            None => second_pass.await?,
        };
        let surveys = self.mark_changed().await?;

        Ok(result(second, &surveys, held.err(), hooks))
    }

    async fn second_pass(&self, first: &[VolumeSnapshot]) -> Result<Vec<VolumeSnapshot>, JobError> {
        self.mark_changed().await?;

        let mut copies = Vec::new();
        for (index, parent) in first.iter().enumerate() {
            copies.push(self.copy_source(index, &parent.id));
        }
        try_join_all(copies).await
    }

    async fn copy_source(&self, index: usize, parent: &str) -> Result<VolumeSnapshot, JobError> {
        let source = &self.sources[index];
        let parent = Some(parent).filter(|parent| !parent.is_empty() && source.baseline.tracks_writes);

        let copy = self.copy(index, &source.directory, parent);
        self.cancel.run_until_cancelled(copy).await.unwrap_or(Err(JobError::Cancelled))
    }

    /// Saves a directory as a snapshot of one of the job's volumes. Files that look as in `parent` are not read.
    async fn copy(&self, index: usize, directory: &Path, parent: Option<&str>) -> Result<VolumeSnapshot, JobError> {
        let mut command = self.workspace.restic(index, &self.job.volumes[index], Some(directory))?;
        command.args(["backup", "--json", "--quiet", "--host", &self.node.name, "--tag", &self.job.backup, VOLUME]);
        match parent {
            Some(parent) => command.args(["--parent", parent]),
            // restic would choose the latest snapshot, which may be the first pass of an interrupted backup.
            None => command.arg("--force"),
        };

        let output = Process::spawn(&mut command)?.finish().await?;
        let summary = output.stdout.rsplit(|byte| *byte == b'\n').find_map(|line| serde_json::from_slice(line).ok());
        let Summary { snapshot_id, total_bytes_processed } = summary.ok_or(JobError::Output("backup"))?;

        Ok(VolumeSnapshot {
            id: snapshot_id,
            bytes: total_bytes_processed,
            incompleteness: output.incompleteness.unwrap_or_default(),
            ..VolumeSnapshot::default()
        })
    }

    /// Returns `None` unless the first pass has copied all volumes as they are now.
    async fn surveys_if_unchanged(&self, first: &[VolumeSnapshot]) -> Option<Vec<Survey>> {
        if first.iter().any(|snapshot| !snapshot.incompleteness.is_empty()) {
            return None;
        }

        let mut surveys = Vec::new();
        for source in &self.sources {
            let baseline = source.baseline;
            // After an error, the second pass meets and reports it too.
            surveys.push(on_path(&source.directory, move |path| baseline.survey_if_unchanged(path)).await.ok()??);
        }
        Some(surveys)
    }

    async fn mark_changed(&self) -> Result<Vec<Survey>, JobError> {
        let mut surveys = Vec::new();
        for source in &self.sources {
            let baseline = source.baseline;
            surveys.push(on_path(&source.directory, move |path| baseline.mark_changed(path)).await?);
        }
        Ok(surveys)
    }

    /// Drives `work` for as long as the pods may be frozen. Succeeds if it has ended, and no container ran meanwhile.
    async fn while_frozen(&self, work: impl Future<Output = ()>) -> Result<(), Inconsistency> {
        let before = self.writers().await?;
        let limit = Duration::from_millis(self.job.freeze_timeout_ms);
        let deadline = Instant::now() + limit;

        let mut frozen = Vec::new();
        for uid in &before.pods {
            frozen.push(self.node.pods.freeze_pod(uid, limit).await?);
        }

        if frozen.is_empty() {
            work.await;
        } else if timeout_at(deadline, work).await.is_err() || Instant::now() >= deadline {
            return Err(Inconsistency::FreezeExpired(limit));
        }

        let is_intact = frozen.iter().all(FrozenPod::is_intact);
        drop(frozen);

        let after = self.writers().await?;
        if is_intact && after.started.is_subset(&before.started) { Ok(()) } else { Err(Inconsistency::NewWriter) }
    }

    async fn writers(&self) -> Result<Writers, RuntimeError> {
        let mut writers = Writers::default();
        for uid in self.pod_uids() {
            let containers = match self.node.pods.pod(&uid).await {
                Err(RuntimeError::NotFound(_)) => continue,
                status => status?.containers,
            };

            for container in containers {
                if matches!(container.phase, ContainerPhase::Running { .. }) {
                    writers.pods.insert(uid.clone());
                }
                if !matches!(container.phase, ContainerPhase::Created) {
                    writers.started.insert(container.id);
                }
            }
        }

        Ok(writers)
    }

    fn pod_uids(&self) -> BTreeSet<String> {
        let cache = self.node.cache.read();
        self.sources.iter().flat_map(|source| self.node.volumes.pods_of_directory(&source.directory, &cache)).collect()
    }

    /// If the runtime cannot tell which pods run, all count, and their hooks report the error.
    async fn running_pods(&self) -> Vec<Arc<Pod>> {
        let uids = self.writers().await.map_or_else(|_| self.pod_uids(), |writers| writers.pods);
        let is_writer = |pod: &&Arc<Pod>| pod.metadata.uid.as_ref().is_some_and(|uid| uids.contains(uid));

        self.node.cache.read().pods().map(|(_, pod)| pod).filter(is_writer).cloned().collect()
    }
}

fn result(
    mut snapshots: Vec<VolumeSnapshot>,
    surveys: &[Survey],
    inconsistency: Option<Inconsistency>,
    hooks: HookOutcome,
) -> VolumeBackupResult {
    for (snapshot, survey) in snapshots.iter_mut().zip(surveys) {
        snapshot.has_sparse_files = survey.has_sparse_files;
        snapshot.disk_bytes = survey.disk_bytes;
    }

    VolumeBackupResult {
        snapshots,
        inconsistency: inconsistency.map(|inconsistency| inconsistency.to_string()).unwrap_or_default(),
        hook_failure: hooks.failure.unwrap_or_default(),
        hook_time_ms: hooks.time.as_millis() as u64,
    }
}
