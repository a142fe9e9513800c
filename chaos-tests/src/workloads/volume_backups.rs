//! Follows the scheduled backups of an endurance run. After the faults it requests one more, and restores that.

use super::replicated_volume::{NAME, NAMESPACE, volume_of};
use super::{Context, Workload};
use crate::checks::endurance::{BACKUP_INTERVAL, BackupRun, EnduranceRecord};
use crate::cluster::Cluster;
use crate::lab::ApiResult;
use crate::steps::replicated::block_writer::BlockWriter;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use async_trait::async_trait;
use http::Method;
use parking_lot::Mutex;
use raftsman_backup::volumes::{BACKUPS_PATH, Listing, Quality, Run, VolumeCopy};
use serde_json::json;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

pub(crate) const RESTORED_CLAIM: &str = "restored";
/// The restored claim is a directory there, which can be read without a pod.
const RESTORE_NODE: &str = "n1";
const KEPT_BACKUPS: usize = 2;
/// Retention keeps a backup for much longer.
const POLL_INTERVAL: Duration = Duration::from_secs(15);

pub(crate) struct VolumeBackups {
    pub(crate) writer: Arc<BlockWriter>,
    pub(crate) record: Arc<Mutex<EnduranceRecord>>,
}

/// The masters share it, and it is on none of their disks.
pub(crate) fn directory(cluster: &Cluster) -> PathBuf {
    cluster.dir().join("backups")
}

fn passphrase_file(cluster: &Cluster) -> PathBuf {
    cluster.dir().join("backup-passphrase")
}

/// Creates the directory and the passphrase, and returns the line for each master's configuration.
pub(crate) fn configure(cluster: &Cluster) -> Result<String> {
    let dir = directory(cluster);
    let passphrase = passphrase_file(cluster);
    std::fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
    std::fs::write(&passphrase, "correct horse battery staple\n").with_context(|| passphrase.display().to_string())?;

    let every = format!("{}s", BACKUP_INTERVAL.as_secs());
    let section =
        json!({ "every": every, "keep": KEPT_BACKUPS, "volumes": true, "dir": dir, "passphraseFile": passphrase });
    Ok(format!("backup: {section}\n"))
}

/// What is wrong with a finished run's copy of the writer's volume.
fn find_defect(run: &Run, copies: &[VolumeCopy]) -> Option<String> {
    let is_writers = |copy: &&VolumeCopy| copy.volume.namespace == NAMESPACE && copy.volume.claim == NAME;
    let Some(copy) = copies.iter().filter(is_writers).find(|copy| copy.run == run.id) else {
        return Some("it does not cover the volume".to_owned());
    };

    (copy.quality != Quality::Consistent).then(|| format!("the copy is {}: {}", copy.quality.as_str(), copy.reason))
}

/// Returns the ID of a run that begins after this call.
async fn request_run(c: &Context) -> Result<String> {
    match c.api.request_any(Method::POST, BACKUPS_PATH, Some(&json!({}))).await {
        ApiResult::Response(200..=299, run) => Ok(serde_json::from_value::<Run>(run)?.id),
        other => bail!("{}", other.describe()),
    }
}

/// A backup of the objects follows each run. Without it, a restored cluster would not know the copies.
async fn verify_objects(c: &Context, id: &str) -> Result<()> {
    let files = std::fs::read_dir(directory(&c.cluster))?.flatten().map(|entry| entry.path());
    // The names sort by age.
    let newest = files.filter(|file| file.extension().is_some_and(|extension| extension == "backup")).max();
    let newest = newest.context("there is none")?;

    let passphrase = passphrase_file(&c.cluster);
    let check = format!("backup {} --check --passphrase-file {}", newest.display(), passphrase.display());
    let output = c.cli(&check).await?;

    ensure!(output.contains(&format!("consistent in backup {id}")), "the newest does not name {id}: {output}");
    Ok(())
}

/// Restores the volume into a new claim, and returns the writer's file.
async fn restore(c: &Context, id: &str) -> Result<Vec<u8>> {
    let target = format!("--to {RESTORED_CLAIM} --to-class local-path --to-node {RESTORE_NODE}");
    c.cli(&format!("restore -n {NAMESPACE} --claim {NAME} --from {id} {target}")).await?;

    let volume = volume_of(c, RESTORED_CLAIM).await?;
    let file = c.cluster.dir().join(RESTORE_NODE).join("node/local-path").join(volume).join("blocks");
    std::fs::read(&file).with_context(|| file.display().to_string())
}

impl VolumeBackups {
    /// Records the runs that were requested in this round.
    async fn record_runs(&self, c: &Context) -> Result<()> {
        let listing: Listing = serde_json::from_value(c.get_from_any_master(BACKUPS_PATH).await?)?;
        let start = UNIX_EPOCH.elapsed()?.saturating_sub(c.now());
        let since_start = |time: i64| Duration::from_secs(time.unsigned_abs()).checked_sub(start);

        let mut record = self.record.lock();
        for run in &listing.runs {
            let Some(requested) = since_start(run.requested) else {
                // The runs are listed oldest first.
                record.previous_backup_age = start.saturating_sub(Duration::from_secs(run.requested.unsigned_abs()));
                continue;
            };

            // The time is rounded down.
            let finished = run.finished.and_then(|time| since_start(time + 1));
            let defect = find_defect(run, &listing.copies);

            record.backups.insert(run.id.clone(), BackupRun { requested, finished, defect });
        }

        Ok(())
    }

    async fn ensure_finished(&self, c: &Context, id: &str) -> Result<()> {
        self.record_runs(c).await?;

        let finished = self.record.lock().backups.get(id).and_then(|run| run.finished);
        finished.map(drop).context("it has not finished")
    }

    /// The writer goes on meanwhile, so the copy must have what was acknowledged before the request, and may have more.
    async fn back_up_and_restore(&self, c: &Context) -> Result<()> {
        // A container that starts during the backup would rightly make the copy inconsistent.
        let writer = Arc::clone(&self.writer);
        let cluster = c.cluster.clone();
        tokio::task::spawn_blocking(move || writer.wait_for_writes(&cluster)).await??;

        let before = self.writer.model();
        let id = c.retry("request a backup", || request_run(c)).await?;
        self.record.lock().last_backup = Some(id.clone());

        c.retry(&format!("wait for backup {id}"), || self.ensure_finished(c, &id)).await?;
        let after = self.writer.model();

        let data = restore(c, &id).await?;
        before.check_copy(&after, &data).map_err(|violation| anyhow!("restored from backup {id}: {violation}"))?;

        c.retry("verify the backup of objects", || verify_objects(c, &id)).await
    }
}

#[async_trait]
impl Workload for VolumeBackups {
    fn name(&self) -> &'static str {
        "volume backups"
    }

    async fn prepare(&self, _: &Context) -> Result<()> {
        Ok(())
    }

    /// The last backup cannot wait for `finish`. Until it is taken, `status` rightly reports one that a fault has spoiled.
    async fn run(&self, c: &Context) -> Result<()> {
        while !c.is_stopped() {
            // A later call records what a fault keeps this one from reading.
            let _ = self.record_runs(c).await;
            c.pause(POLL_INTERVAL).await;
        }

        let restored = self.back_up_and_restore(c).await;
        self.record.lock().restore = Some(restored);
        Ok(())
    }

    async fn finish(&self, _: &Context) -> Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_backup::volumes::ClaimedVolume;

    #[test]
    fn only_a_consistent_copy_of_the_writers_volume_in_that_run_is_good() {
        let run = Run { id: "2".to_owned(), ..Run::default() };
        let is_good = |id: &str, claim: &str, quality| {
            let volume = ClaimedVolume { namespace: NAMESPACE.into(), claim: claim.into(), ..ClaimedVolume::default() };
            find_defect(&run, &[VolumeCopy { run: id.into(), volume, quality, ..VolumeCopy::default() }]).is_none()
        };

        assert!(is_good("2", NAME, Quality::Consistent));
        assert!(!is_good("2", NAME, Quality::Inconsistent));
        assert!(!is_good("1", NAME, Quality::Consistent) && !is_good("2", RESTORED_CLAIM, Quality::Consistent));
    }
}
