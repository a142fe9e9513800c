//! Starts runs on the schedule, carries them out, and applies retention.

use super::catalog::{Catalog, Record, Repository, runs_changed};
use super::error::VolumeError;
use super::job::{node_error, shorten};
use super::repository::OpenRepository;
use super::session::{Access, Session, confirm_term};
use super::storage::Root;
use super::{Leader, POLL_INTERVAL, coverage, problems, retention};
use crate::plan::{Policy, Stored, plan};
use crate::status::Destination;
use jiff::Timestamp;
use raftsman_backup::volumes::{ClaimedVolume, Quality, Run, Snapshot, VolumeCopy};
use raftsman_master_base::ClusterIdentity;
use raftsman_proto::v1::volume_job_input::Input;
use raftsman_proto::v1::volume_job_output::Output;
use raftsman_proto::v1::{JobVolume, VolumeBackupJob, VolumeBackupResult};
use raftsman_state::{Compare, View};
use raftsman_util::task::SpawnBoxed as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// Each keeps several files of 16 MiB in the leader's memory.
const CONCURRENT_JOBS: usize = 2;

/// A job may take the interval of backups, and at least this. Otherwise one endless volume would stop all backups.
const MIN_JOB_TIMEOUT: Duration = Duration::from_secs(12 * 3600);

/// A run ends only when all its jobs have, so a tenant's hooks share this time in each.
const TENANT_HOOK_BUDGET: Duration = Duration::from_secs(600);

/// A backup of objects from the very second in which a run finished may lack that run, and then needs the one before.
const MIN_KEPT_RUNS: usize = 2;

const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Keeps a transaction small.
const MAX_DELETIONS: usize = 500;
const MAX_LISTED_UNCOVERED: usize = 2_000;

/// What all jobs of a run share.
struct RunContext {
    run: Run,
    /// Holds while the run is unfinished. No copy can thus be recorded after retention has looked for its record.
    is_open: Compare,
    catalog: Catalog,
    /// Or why this leader cannot take backups.
    root: Result<Root, String>,
    slots: Semaphore,
}

/// Groups that are copied one after the other. All of a tenant's are in one queue, so it holds at most one slot.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Queue {
    pub(super) groups: Vec<Vec<ClaimedVolume>>,
    pub(super) is_tenant: bool,
}

/// What a job has made.
struct Copied {
    copies: Vec<VolumeCopy>,
    hook_time: Duration,
}

/// Those of tenants come last.
pub(super) fn queues(groups: Vec<Vec<ClaimedVolume>>, is_tenant: impl Fn(&str) -> bool) -> Vec<Queue> {
    let mut queues = Vec::new();
    let mut tenants = BTreeMap::<String, Vec<_>>::new();
    for group in groups {
        match group.first().map(|volume| volume.namespace.clone()).filter(|namespace| is_tenant(namespace)) {
            Some(tenant) => tenants.entry(tenant).or_default().push(group),
            None => queues.push(Queue { groups: vec![group], is_tenant: false }),
        }
    }

    queues.extend(tenants.into_values().map(|groups| Queue { groups, is_tenant: true }));
    queues
}

impl Leader {
    pub(super) async fn run_backups(self: &Arc<Self>) {
        let store = &*self.master.store;
        ClusterIdentity::wait_until_known(store).await;

        loop {
            let changed = runs_changed(store);
            let result = self.step().await;
            if let Err(error) = &result {
                tracing::warn!(%error, "the backup of volumes failed; retrying");
            }

            let failure = result.as_ref().err().map(|error| problems::cannot_run(&error.to_string()));
            self.master.tasks.set_problems("volume-backups", failure.into_iter().collect());
            let pause = tokio::time::timeout(result.unwrap_or(RETRY_DELAY).min(POLL_INTERVAL), changed);
            tokio::select! {
                biased;
                _ = pause => {}
                () = self.between_runs() => {}
            }
        }
    }

    /// Never returns. It may be dropped at any point, and the next call continues the work.
    async fn between_runs(&self) {
        let failure = match self.master.check_ready().await {
            Ok(_) => self.update_passphrases().await.err().map(|error| error.to_string()),
            // The step has reported it.
            Err(_) => None,
        };
        self.master.tasks.report("the update of the passphrase of volume backups", failure);

        std::future::pending().await
    }

    /// Carries out a run or requests one, if it is time to. Returns the time until the next call.
    async fn step(self: &Arc<Self>) -> Result<Duration, VolumeError> {
        let root = self.master.check_ready().await;
        if let Err(VolumeError::OriginalMayRun(wait)) = root {
            return Ok(wait);
        }

        let view = self.master.store.view();
        let mut runs = Run::read_all(&view)?;
        runs.retain(|run| run.epoch == view.epoch());

        if let Some(run) = runs.iter().find(|run| run.finished.is_none()) {
            self.execute(view, run.clone(), root.map_err(|error| error.to_string())).await?;

            let failure = self.apply_retention().await.err().map(|error| error.to_string());
            self.master.tasks.report("the removal of old volume backups", failure);
            return Ok(Duration::ZERO);
        }
        if !self.master.config.covers_volumes() {
            return Ok(POLL_INTERVAL);
        }

        let wait = self.time_until_due(&view, &runs);
        drop(view);

        // Also between runs, so that a wrong setting shows before a backup depends on it.
        root?;
        if wait.is_zero() {
            self.master.request_run().await?;
        }
        Ok(wait)
    }

    fn time_until_due(&self, view: &View, runs: &[Run]) -> Duration {
        let stored = |run: &Run| {
            Some(Stored { name: run.id.clone(), time: Timestamp::from_second(run.requested).ok()?, bytes: 0 })
        };
        let created = ClusterIdentity::of(view).map(|identity| identity.created).unwrap_or_default();

        let policy = Policy::from_config(&self.master.config);
        plan(runs.iter().filter_map(stored).collect(), created, Timestamp::now(), policy).wait
    }

    /// Copies the volumes that the run lacks, and finishes it.
    async fn execute(self: &Arc<Self>, view: View, run: Run, root: Result<Root, String>) -> Result<(), VolumeError> {
        let catalog = Catalog::read(&view)?;
        let mut coverage = coverage::plan(&view, &catalog);
        let is_open = Compare::Revision(run.key(), view.get(&run.key()).map_or(0, |object| object.revision));

        let is_recorded = |volume: &ClaimedVolume| catalog.copies_of(&volume.uid).iter().any(|copy| copy.run == run.id);
        coverage.groups.retain(|group| !group.iter().all(is_recorded));
        let queues = queues(coverage.groups, |namespace| coverage::is_tenant(&view, namespace));
        drop(view);

        let context = Arc::new(RunContext { run, is_open, catalog, root, slots: Semaphore::new(CONCURRENT_JOBS) });
        let mut tasks = JoinSet::<Result<(), VolumeError>>::new();
        for queue in queues {
            tasks.spawn_boxed(Arc::clone(self).work_off(Arc::clone(&context), queue));
        }
        while tasks.join_next().await.transpose()?.transpose()?.is_some() {}

        coverage.uncovered.truncate(MAX_LISTED_UNCOVERED);
        let finished = Some(Timestamp::now().as_second());
        let run = Run { finished, uncovered: coverage.uncovered, ..context.run.clone() };
        self.commit(vec![context.is_open.clone()], vec![run.put()]).await?;

        tracing::info!(backup = run.id, "finished a backup of volumes");
        Ok(())
    }

    async fn work_off(self: Arc<Self>, context: Arc<RunContext>, queue: Queue) -> Result<(), VolumeError> {
        let mut hook_budget = queue.is_tenant.then_some(TENANT_HOOK_BUDGET);
        for group in queue.groups {
            let slot = context.slots.acquire().await;
            let Copied { mut copies, hook_time } = self.attempt_copy(&context, &group, hook_budget).await;
            drop(slot);

            hook_budget = hook_budget.map(|budget| budget.saturating_sub(hook_time));
            for copy in &mut copies {
                // A tenant can also make every freeze run out.
                copy.concerns_workload |= queue.is_tenant && copy.quality == Quality::Inconsistent;
            }
            self.record_copies(&context, &copies).await?;
        }
        Ok(())
    }

    /// Returns a copy of each volume, which is missing after a failure.
    async fn attempt_copy(
        &self,
        context: &RunContext,
        group: &[ClaimedVolume],
        hook_budget: Option<Duration>,
    ) -> Copied {
        let start = Instant::now();
        let limit = self.master.config.interval().max(MIN_JOB_TIMEOUT);
        let copied = match &context.root {
            Ok(root) => {
                let copied = tokio::time::timeout(limit, self.copy(context, root, group, hook_budget)).await;
                copied.unwrap_or(Err(VolumeError::TimedOut(limit))).map_err(|error| error.to_string())
            }
            Err(reason) => Err(reason.clone()),
        };

        copied.unwrap_or_else(|reason| {
            // A volume that was deleted meanwhile is not missing.
            let view = self.master.store.view();
            let existing = group.iter().filter(|volume| view.by_uid(&volume.uid).is_some());
            let copies =
                existing.map(|volume| VolumeCopy { reason: reason.clone(), ..missing_copy(&context.run, volume) });

            // The hooks may have taken all of this time.
            Copied { copies: copies.collect(), hook_time: start.elapsed() }
        })
    }

    async fn record_copies(&self, context: &RunContext, copies: &[VolumeCopy]) -> Result<(), VolumeError> {
        for VolumeCopy { volume, quality, reason, .. } in
            copies.iter().filter(|copy| copy.quality != Quality::Consistent)
        {
            tracing::warn!(volume.namespace, volume.claim, ?quality, reason, "the backup of a volume is not good");
        }
        self.commit(vec![context.is_open.clone()], copies.iter().map(Record::put).collect()).await
    }

    async fn copy(
        &self,
        context: &RunContext,
        root: &Root,
        group: &[ClaimedVolume],
        hook_budget: Option<Duration>,
    ) -> Result<Copied, VolumeError> {
        let mut repositories = Vec::new();
        let mut volumes = Vec::new();
        for volume in group {
            let repository = self.current_repository(root, &context.catalog, volume).await?;
            let snapshot = last_snapshot(&context.catalog, volume, &repository).await?.unwrap_or_default();
            let password = repository.record.password.clone();

            volumes.push(JobVolume { name: volume.name.clone(), uid: volume.uid.clone(), password, snapshot });
            repositories.push(repository);
        }

        let node = group.first().map_or("", |volume| &volume.node);
        let freeze_timeout_ms = self.master.config.freeze_timeout().as_millis() as u64;
        let hook_budget_ms = hook_budget.map(|budget| budget.as_millis() as u64);
        let backup = context.run.id.clone();
        let job = Input::Backup(VolumeBackupJob { volumes, backup, freeze_timeout_ms, hook_budget_ms });
        let session = Session::new(Access::Append, repositories.iter().map(OpenRepository::for_node).collect());

        // A copy that the passphrase does not open is of no use without a cluster.
        let keys = async {
            let passphrase = self.passphrase().await?;
            for repository in &repositories {
                self.maintainer.ensure_passphrase(repository, &passphrase).await?;
            }
            Ok::<(), VolumeError>(())
        };
        let (output, ()) = tokio::try_join!(self.run_job(node, job, &session), keys)?;

        let Output::Backup(result) = output else { return Err(node_error(node, "it sent an unknown result")) };
        let copies = recorded_copies(&context.run, group, &repositories, &session, &result);
        let copies = copies.ok_or_else(|| node_error(node, "it reported a snapshot that it has not stored"))?;

        Ok(Copied { copies, hook_time: Duration::from_millis(result.hook_time_ms) })
    }

    /// Removes the expired records, and then the files that no record names.
    async fn apply_retention(&self) -> Result<(), VolumeError> {
        let master = &self.master;
        let root = master.check_ready().await?;

        let view = master.store.read().await?;
        let epoch = view.epoch();
        let catalog = Catalog::read(&view)?;
        let existing = coverage::volume_uids(&view);
        let being_restored =
            coverage::pending_restores(&view, &catalog).into_iter().map(|restore| restore.copy).collect();
        drop(view);

        // Every backup of objects that is kept must find its copies.
        let keep = master.config.kept_backups().max(master.config.s3.as_ref().and_then(|s3| s3.keep).unwrap_or(0));
        let destination = if matches!(root, Root::S3(_)) { Destination::S3 } else { Destination::Local };
        let objects_saved = self.object_backups.newest(destination).map_or(i64::MIN, |time| time.as_second());
        let expired = retention::plan(&catalog, keep.max(MIN_KEPT_RUNS), objects_saved, &existing, &being_restored);
        let mut deletions: Vec<_> = expired.copies.iter().map(|copy| copy.delete()).collect();
        deletions.extend(expired.runs.iter().map(|run| run.delete()));
        for ops in deletions.chunks(MAX_DELETIONS) {
            self.commit(Vec::new(), ops.to_vec()).await?;
        }

        let catalog = Catalog::read(&master.store.read().await?)?;
        let mut result = Ok(());
        for record in catalog.repositories.values() {
            let snapshots = catalog.copies_of(&record.volume_uid).iter().filter_map(|copy| copy.snapshot.as_ref());
            let mut kept = BTreeSet::new();
            kept.extend(
                snapshots.filter(|snapshot| snapshot.repository == record.id).map(|snapshot| snapshot.id.as_str()),
            );

            let is_own = record.epoch == epoch;
            let is_in_use = is_own && record.damage.is_none();
            let cleaned = async {
                if !kept.is_empty() {
                    return if is_in_use { self.prune(&root, record, &kept).await } else { Ok(()) };
                }
                // The next attempt at a first copy reuses what an interrupted one has uploaded.
                if is_in_use && existing.contains(&record.volume_uid) {
                    return Ok(());
                }

                if is_own {
                    confirm_term(&*master.store, self.term).await?;
                    master.open(&root, &record.path).await?.delete_all().await?;
                }
                self.commit(Vec::new(), vec![record.delete()]).await
            };

            // One damaged repository must not keep the others from shrinking.
            result = result.and(cleaned.await);
        }

        result
    }

    async fn prune(&self, root: &Root, record: &Repository, kept: &BTreeSet<&str>) -> Result<(), VolumeError> {
        let Some(repository) = self.open_repository(root, record).await? else { return Ok(()) };

        match self.maintainer.keep_only(&repository, kept).await {
            Err(VolumeError::Damaged(damage)) => {
                self.commit(Vec::new(), vec![Repository { damage: Some(damage), ..record.clone() }.put()]).await
            }
            other => other,
        }
    }
}

/// The newest recorded snapshot, unless it has vanished, or its timestamps may not show what has changed since.
async fn last_snapshot(
    catalog: &Catalog,
    volume: &ClaimedVolume,
    repository: &OpenRepository,
) -> Result<Option<String>, VolumeError> {
    let last = catalog.copies_of(&volume.uid).iter().rev().find_map(|copy| {
        let snapshot = copy.snapshot.as_ref().filter(|snapshot| snapshot.repository == repository.record.id)?;
        Some((copy, snapshot))
    });
    let Some((copy, snapshot)) = last else { return Ok(None) };

    // Only a flush with the pods frozen leaves a replicated volume's blocks as new as its timestamps.
    let is_exact = copy.quality == Quality::Consistent && copy.volume.attachment == volume.attachment;
    if volume.attachment.is_some() && !is_exact {
        return Ok(None);
    }

    Ok(repository.has_snapshot(&snapshot.id).await?.then(|| snapshot.id.clone()))
}

fn missing_copy(run: &Run, volume: &ClaimedVolume) -> VolumeCopy {
    VolumeCopy { run: run.id.clone(), epoch: run.epoch, volume: volume.clone(), ..VolumeCopy::default() }
}

/// Returns `None` unless the session has stored a snapshot of each volume.
fn recorded_copies(
    run: &Run,
    group: &[ClaimedVolume],
    repositories: &[OpenRepository],
    session: &Session,
    result: &VolumeBackupResult,
) -> Option<Vec<VolumeCopy>> {
    let Rating { quality, reason, concerns_workload } = rate(result);

    let mut copies = Vec::new();
    for (index, (volume, repository)) in group.iter().zip(repositories).enumerate() {
        let reported = result.snapshots.get(index)?;
        let snapshot = Snapshot {
            id: session.stored_snapshot(index, &reported.id)?,
            repository: repository.record.id.clone(),
            location: repository.location.clone(),
            bytes: reported.bytes,
            disk_bytes: reported.disk_bytes,
            has_sparse_files: reported.has_sparse_files,
        };
        copies.push(VolumeCopy {
            quality,
            reason: reason.clone(),
            concerns_workload,
            snapshot: Some(snapshot),
            ..missing_copy(run, volume)
        });
    }

    Some(copies)
}

pub(super) struct Rating {
    pub(super) quality: Quality,
    reason: String,
    pub(super) concerns_workload: bool,
}

/// All volumes of a group get the same quality, so that a restore takes them from the same run.
pub(super) fn rate(result: &VolumeBackupResult) -> Rating {
    let rating = |quality, reason: &str| Rating { quality, reason: shorten(reason), concerns_workload: false };

    if let Some(partial) = result.snapshots.iter().find(|snapshot| !snapshot.incompleteness.is_empty()) {
        rating(Quality::Partial, &format!("some files could not be read: {}", partial.incompleteness))
    } else if !result.inconsistency.is_empty() {
        rating(Quality::Inconsistent, &result.inconsistency)
    } else if !result.hook_failure.is_empty() {
        Rating { concerns_workload: true, ..rating(Quality::Inconsistent, &result.hook_failure) }
    } else {
        rating(Quality::Consistent, "")
    }
}
