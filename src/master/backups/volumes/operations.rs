//! The API below `/raftsman/v1/volume-backups` and `/raftsman/v1/volume-restores`, which every master serves.

use super::catalog::{Catalog, Record};
use super::error::VolumeError;
use super::{LEVEL, VolumeBackups, coverage};
use jiff::Timestamp;
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::Operation;
use raftsman_backup::volumes::{Listing, RUN_ID_FORMAT, RestorePhase, RestoreStatus, Run, VolumeRestore, run_time};
use raftsman_state::{Compare, View};
use serde_json::{Value, json};

impl VolumeBackups {
    /// Returns `None` if there is no such operation.
    ///
    /// # Errors
    /// 409 if volume backups are off, 503 without quorum.
    pub async fn execute(&self, operation: &Operation) -> Result<Option<Value>, Status> {
        self.dispatch(operation).await.map_err(|error| match error {
            VolumeError::Disabled => Status::new(409, "Conflict", error.to_string()),
            VolumeError::Level(_) => Status::new(412, "PreconditionFailed", error.to_string()),
            VolumeError::Store(_) | VolumeError::Conflict => Status::unavailable(error.to_string()),
            _ => Status::internal(error.to_string()),
        })
    }

    async fn dispatch(&self, operation: &Operation) -> Result<Option<Value>, VolumeError> {
        let view = self.store.read().await?;
        let catalog = Catalog::read(&view)?;

        Ok(Some(match (operation.method.as_str(), operation.segments().as_slice()) {
            ("GET", ["volume-backups"]) => json!(listing(catalog, None)),
            ("GET", ["volume-backups", id]) => json!(listing(catalog, Some(id))),
            ("POST", ["volume-backups"]) => json!(self.request_run().await?),
            ("DELETE", ["volume-backups", "claims", namespace, claim]) => {
                json!({ "removed": self.forget(&view, &catalog, namespace, claim).await? })
            }
            ("GET", ["volume-restores"]) => json!(restores(&view, &catalog)),
            _ => return Ok(None),
        }))
    }

    /// Returns a run that begins after this call.
    pub(super) async fn request_run(&self) -> Result<Run, VolumeError> {
        let view = self.store.read().await?;
        if !self.config.covers_volumes() {
            return Err(VolumeError::Disabled);
        }
        if raftsman_state::level::cluster_level(&view) < LEVEL {
            return Err(VolumeError::Level(LEVEL));
        }

        let run = next_run(&Run::read_all(&view)?, view.epoch(), Timestamp::now());
        if view.get(&run.key()).is_some() {
            return Ok(run);
        }

        match self.commit(vec![Compare::Absent(run.key())], vec![run.put()]).await {
            // Another request has created it since the read, which serves as well.
            Ok(()) | Err(VolumeError::Conflict) => Ok(run),
            Err(error) => Err(error),
        }
    }

    /// Removes the records of a claim's deleted volumes. The next run's retention then deletes their files.
    async fn forget(&self, view: &View, catalog: &Catalog, namespace: &str, claim: &str) -> Result<usize, VolumeError> {
        let being_restored = coverage::pending_restores(view, catalog);
        let mut deletions = Vec::new();
        for copy in catalog.copies.values().flatten() {
            let is_meant = copy.volume.namespace == namespace && copy.volume.claim == claim;
            let is_needed = view.by_uid(&copy.volume.uid).is_some()
                || being_restored.iter().any(|restore| restore.copy == copy.name());
            if is_meant && !is_needed {
                deletions.push(copy.delete());
            }
        }

        let count = deletions.len();
        self.commit(Vec::new(), deletions).await?;
        Ok(count)
    }
}

/// A new run, or the one that already waits behind another. Runs are carried out in the order of their IDs.
pub(super) fn next_run(runs: &[Run], epoch: u64, now: Timestamp) -> Run {
    if let Some(waiting) = runs.iter().filter(|run| run.epoch == epoch && run.finished.is_none()).nth(1) {
        return waiting.clone();
    }

    let last = runs.last().and_then(|run| run_time(&run.id));
    let after_last = last.and_then(|last| Timestamp::from_second(last.as_second() + 1).ok());
    let id = after_last.map_or(now, |after_last| after_last.max(now)).strftime(RUN_ID_FORMAT).to_string();

    Run { id, epoch, requested: now.as_second(), ..Run::default() }
}

fn listing(catalog: Catalog, only: Option<&str>) -> Listing {
    let is_listed = |id: &str| only.is_none_or(|only| only == id);

    Listing {
        runs: catalog.runs.into_iter().filter(|run| is_listed(&run.id)).collect(),
        copies: catalog.copies.into_values().flatten().filter(|copy| is_listed(&copy.run)).collect(),
    }
}

/// The restores of this epoch, and the volumes that came with a backup that has no copy of them.
pub(super) fn restores(view: &View, catalog: &Catalog) -> Vec<VolumeRestore> {
    let epoch = view.epoch();
    let mut restores = Vec::new();

    for object in coverage::volumes(view).filter(|volume| coverage::is_supported(volume)) {
        let volume = coverage::describe(&object);
        let status = match coverage::pending_restore(epoch, catalog, &object) {
            Some(pending) => {
                Some(pending.status.unwrap_or(RestoreStatus { copy: pending.copy, ..RestoreStatus::default() }))
            }
            None => coverage::restore_status(epoch, &object).filter(|status| status.phase.is_final()),
        };

        let is_from_backup =
            view.by_uid(&volume.uid).is_some_and(|stored| stored.revision < view.epoch_start_revision());
        let lacks_copy =
            is_from_backup && coverage::has_data(&object) && coverage::copy_to_restore(catalog, &object).is_none();
        let status = status.or_else(|| {
            let message = "the backup has no whole copy of it".to_owned();
            lacks_copy.then(|| RestoreStatus { phase: RestorePhase::Refused, message, ..RestoreStatus::default() })
        });

        restores.extend(status.map(|status| VolumeRestore {
            volume,
            copy: catalog.copy(&status.copy).cloned(),
            status,
        }));
    }

    restores
}
