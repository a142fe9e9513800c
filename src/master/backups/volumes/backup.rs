//! Starts runs on the schedule, carries them out, and applies retention.

use super::catalog::{Catalog, Record, runs_changed};
use super::error::VolumeError;
use super::job::{node_error, shorten};
use super::repository::OpenRepository;
use super::session::{Access, Session, confirm_term};
use super::storage::Root;
use super::{Leader, POLL_INTERVAL, coverage, problems, retention};
use crate::plan::{Policy, Stored, plan};
use jiff::Timestamp;
use raftsman_backup::volumes::{ClaimedVolume, Quality, Run, Snapshot, VolumeCopy};
use raftsman_master_base::ClusterIdentity;
use raftsman_proto::v1::volume_job_input::Input;
use raftsman_proto::v1::volume_job_output::Output;
use raftsman_proto::v1::{JobVolume, VolumeBackupJob, VolumeBackupResult};
use raftsman_state::{Compare, View};
use raftsman_util::task::SpawnBoxed as _;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Each keeps several files of 16 MiB in the leader's memory.
const CONCURRENT_JOBS: usize = 2;

/// A job may take the interval of backups, and at least this. Otherwise one endless volume would stop all backups.
const MIN_JOB_TIMEOUT: Duration = Duration::from_secs(12 * 3600);

/// Retention runs before the backup of objects that follows a run. Until then, the newest one names the previous run's copies.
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
            let _ = tokio::time::timeout(result.unwrap_or(RETRY_DELAY).min(POLL_INTERVAL), changed).await;
        }
    }

    /// Carries out a run or requests one, if it is time to. Returns the time until the next call.
    async fn step(self: &Arc<Self>) -> Result<Duration, VolumeError> {
        let view = self.master.store.view();
        let mut runs = Run::read_all(&view)?;
        runs.retain(|run| run.epoch == view.epoch());

        if let Some(run) = runs.iter().find(|run| run.finished.is_none()) {
            self.execute(view, run.clone()).await?;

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
        self.master.check_ready().await?;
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
    async fn execute(self: &Arc<Self>, view: View, run: Run) -> Result<(), VolumeError> {
        let catalog = Catalog::read(&view)?;
        let mut coverage = coverage::plan(&view, &catalog);
        let is_open = Compare::Revision(run.key(), view.get(&run.key()).map_or(0, |object| object.revision));
        drop(view);

        let is_recorded = |volume: &ClaimedVolume| catalog.copies_of(&volume.uid).iter().any(|copy| copy.run == run.id);
        coverage.groups.retain(|group| !group.iter().all(is_recorded));

        let root = self.master.check_ready().await.map_err(|error| error.to_string());
        let context = Arc::new(RunContext { run, is_open, catalog, root });
        let mut jobs = JoinSet::<Result<(), VolumeError>>::new();
        for group in coverage.groups {
            if jobs.len() >= CONCURRENT_JOBS {
                jobs.join_next().await.transpose()?.transpose()?;
            }
            jobs.spawn_boxed(Arc::clone(self).back_up(Arc::clone(&context), group));
        }
        while jobs.join_next().await.transpose()?.transpose()?.is_some() {}

        coverage.uncovered.truncate(MAX_LISTED_UNCOVERED);
        let finished = Some(Timestamp::now().as_second());
        let run = Run { finished, uncovered: coverage.uncovered, ..context.run.clone() };
        self.commit(vec![context.is_open.clone()], vec![run.put()]).await?;

        tracing::info!(backup = run.id, "finished a backup of volumes");
        Ok(())
    }

    /// Records a copy of each volume, which is missing after a failure. Fails only if that cannot be recorded.
    async fn back_up(self: Arc<Self>, context: Arc<RunContext>, group: Vec<ClaimedVolume>) -> Result<(), VolumeError> {
        let limit = self.master.config.interval().max(MIN_JOB_TIMEOUT);
        let copied = match &context.root {
            Ok(root) => {
                let copied = tokio::time::timeout(limit, self.copy(&context, root, &group)).await;
                copied.unwrap_or(Err(VolumeError::TimedOut(limit))).map_err(|error| error.to_string())
            }
            Err(reason) => Err(reason.clone()),
        };

        let copies = copied.unwrap_or_else(|reason| {
            // A volume that was deleted meanwhile is not missing.
            let view = self.master.store.view();
            let existing = group.iter().filter(|volume| view.by_uid(&volume.uid).is_some());
            existing.map(|volume| VolumeCopy { reason: reason.clone(), ..missing_copy(&context.run, volume) }).collect()
        });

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
    ) -> Result<Vec<VolumeCopy>, VolumeError> {
        let mut repositories = Vec::new();
        let mut volumes = Vec::new();
        for volume in group {
            let repository = self.current_repository(root, &context.catalog, volume).await?;
            let snapshot = last_snapshot(&context.catalog, &repository).await?.unwrap_or_default();
            let password = repository.record.password.clone();

            volumes.push(JobVolume { name: volume.name.clone(), uid: volume.uid.clone(), password, snapshot });
            repositories.push(repository);
        }

        let node = group.first().map_or("", |volume| &volume.node);
        let freeze_timeout_ms = self.master.config.freeze_timeout().as_millis() as u64;
        let job = Input::Backup(VolumeBackupJob { volumes, backup: context.run.id.clone(), freeze_timeout_ms });
        let session = Session::new(Access::Append, repositories.iter().map(OpenRepository::for_node).collect());

        // A copy that the passphrase does not open is of no use without a cluster.
        let keys = async {
            for repository in &repositories {
                self.ensure_passphrase(repository).await?;
            }
            Ok::<(), VolumeError>(())
        };
        let (output, ()) = tokio::try_join!(self.run_job(node, job, &session), keys)?;

        let copies = match output {
            Output::Backup(result) => recorded_copies(&context.run, group, &repositories, &session, &result),
            _ => None,
        };
        copies.ok_or_else(|| node_error(node, "it reported a snapshot that it has not stored"))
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
        let expired = retention::plan(&catalog, keep.max(MIN_KEPT_RUNS), &existing, &being_restored);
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
            let cleaned = async {
                if !kept.is_empty() {
                    let repository = if is_own { self.open_repository(&root, record).await? } else { None };
                    return match repository {
                        Some(repository) => self.keep_only(&repository, &kept).await,
                        None => Ok(()),
                    };
                }
                // The next attempt at a first copy reuses what an interrupted one has uploaded.
                if is_own && existing.contains(&record.volume_uid) {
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
}

/// The newest recorded snapshot, unless it has vanished.
async fn last_snapshot(catalog: &Catalog, repository: &OpenRepository) -> Result<Option<String>, VolumeError> {
    let copies = catalog.copies_of(&repository.record.volume_uid);
    let last = copies
        .iter()
        .rev()
        .find_map(|copy| copy.snapshot.as_ref().filter(|snapshot| snapshot.repository == repository.record.id));
    let Some(last) = last else { return Ok(None) };

    Ok(repository.has_snapshot(&last.id).await?.then(|| last.id.clone()))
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
    let (quality, reason) = rate(result);

    let mut copies = Vec::new();
    for (index, (volume, repository)) in group.iter().zip(repositories).enumerate() {
        let reported = result.snapshots.get(index)?;
        let snapshot = Snapshot {
            id: session.stored_snapshot(index, &reported.id)?,
            repository: repository.record.id.clone(),
            location: repository.location.clone(),
            bytes: reported.bytes,
            has_sparse_files: reported.has_sparse_files,
        };
        copies.push(VolumeCopy {
            quality,
            reason: reason.clone(),
            snapshot: Some(snapshot),
            ..missing_copy(run, volume)
        });
    }

    Some(copies)
}

/// All volumes of a group get the same quality, so that a restore takes them from the same run.
pub(super) fn rate(result: &VolumeBackupResult) -> (Quality, String) {
    match result.snapshots.iter().find(|snapshot| !snapshot.incompleteness.is_empty()) {
        Some(partial) => {
            (Quality::Partial, shorten(&format!("some files could not be read: {}", partial.incompleteness)))
        }
        None if result.inconsistency.is_empty() => (Quality::Consistent, String::new()),
        None => (Quality::Inconsistent, shorten(&result.inconsistency)),
    }
}
