//! Keeps a trial restore from writing to the backups of its original.
//!
//! A restored cluster has its original's identity and configuration, so only the original's being alive tells a trial from a
//! successor. Each leader therefore renews a lease in `backup.dir` and in the bucket, one file per epoch. A restored cluster
//! writes there only once the leases of all earlier epochs have expired, and never if one was renewed after the restore.
//!
//! That verdict outlasts the original on purpose. Were a trial to take over when the original dies, its backups would be the
//! newest just when someone needs the original's.

use crate::volumes::{Root, Storage, VolumeError};
use crate::{Context, blocking};
use jiff::Timestamp;
use raftsman_api::problems::{ObjectRef, Problem, Scope};
use raftsman_master_base::ClusterIdentity;
use raftsman_state::View;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const DIRECTORY: &str = "leases/";

/// A successor's backups pause for as long as a lease is valid, and each renewal is a request that a provider bills.
const MAX_RENEWAL_INTERVAL: Duration = Duration::from_secs(120);
const RENEWALS_PER_BACKUP: u32 = 6;

/// Times are in Unix milliseconds, like an epoch, which is the time of its restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Lease {
    renewed: u64,
    expires: u64,
}

/// A cluster in one epoch.
#[derive(Debug, Clone)]
pub(crate) struct Holder {
    /// The same in all epochs.
    cluster: String,
    epoch: u64,
}

impl Holder {
    pub(crate) fn of(view: &View) -> Self {
        let uid = ClusterIdentity::of(view).map(|identity| identity.uid).unwrap_or_default();
        Self { cluster: raftsman_restic::file_id(uid.as_bytes())[..12].to_owned(), epoch: view.epoch() }
    }

    /// Returns zero if this cluster may write below the root. Fails if it is a trial.
    pub(crate) async fn time_until_writable(&self, root: &Root, now: Timestamp) -> Result<Duration, VolumeError> {
        if self.epoch == 0 {
            return Ok(Duration::ZERO);
        }

        let storage = open(root).await?;
        let mut expires = 0;
        for entry in storage.list(&self.cluster).await? {
            if !entry.name.parse().is_ok_and(|epoch: u64| epoch < self.epoch) {
                continue;
            }

            let name = format!("{}/{}", self.cluster, entry.name);
            let Some(content) = storage.read(&name, None).await? else { continue };
            let location = root.location(&format!("{DIRECTORY}{name}"));
            let lease: Lease = serde_json::from_slice(&content)
                .map_err(|source| VolumeError::Record { key: location.clone(), source })?;

            if lease.renewed > self.epoch {
                return Err(VolumeError::OriginalHasRun(location));
            }
            expires = expires.max(lease.expires);
        }

        Ok(Duration::from_millis(expires.saturating_sub(milliseconds(now))))
    }

    /// Returns zero, or the time for which another's lease is still valid.
    pub(crate) async fn renew(&self, root: &Root, now: Timestamp, validity: Duration) -> Result<Duration, VolumeError> {
        let wait = self.time_until_writable(root, now).await?;
        if !wait.is_zero() {
            return Ok(wait);
        }

        let renewed = milliseconds(now);
        let lease = Lease { renewed, expires: renewed + validity.as_millis() as u64 };
        let name = format!("{}/{}", self.cluster, self.epoch);
        open(root).await?.write(&name, serde_json::json!(lease).to_string().into()).await?;
        Ok(Duration::ZERO)
    }
}

/// Renews the lease below one root while this master leads.
pub(crate) async fn keep(context: Context, root: Root, backup_interval: Duration) {
    let interval = MAX_RENEWAL_INTERVAL.min(backup_interval / RENEWALS_PER_BACKUP);
    let task = if matches!(root, Root::Dir(_)) { "directory-lease" } else { "bucket-lease" };
    ClusterIdentity::wait_until_known(&*context.store).await;

    let mut leadership = context.store.leadership();
    while leadership.wait_for(|now| now.leading.is_some()).await.is_ok() {
        // A leader without quorum may be all that is left of a cluster that is being replaced.
        let holder = context.linearizable_view().await.map(|view| Holder::of(&view));

        // The lease outlasts one failed renewal. The backups to the same place report the cause.
        let mut wait = Duration::ZERO;
        if let Some(holder) = holder {
            match holder.renew(&root, context.clock.time(), interval * 5 / 2).await {
                Ok(remaining) => wait = remaining,
                Err(error) => tracing::debug!(%error, "failed to renew the lease on the backups"),
            }
        }

        context.tasks.set_problems(task, if wait.is_zero() { Vec::new() } else { vec![paused(&root)] });
        tokio::time::sleep(if wait.is_zero() { interval } else { wait.min(interval) }).await;
    }
}

fn paused(root: &Root) -> Problem {
    let location = root.location("");
    let what = format!("backups to {location} pause for a few minutes");

    Problem::new("BackupsPaused", Scope::Cluster, ObjectRef::cluster(), what)
        .part(&location)
        .cause("the cluster from before the restore or recovery may still run")
        .next("raftsman backup FILE --no-volumes")
        .notice()
}

async fn open(root: &Root) -> Result<Storage, VolumeError> {
    let root = root.clone();
    blocking(move || Storage::open(&root, DIRECTORY, None)).await
}

fn milliseconds(time: Timestamp) -> u64 {
    time.as_millisecond().max(0).unsigned_abs()
}
