//! Scheduled backups. Every master writes them to a directory, and the leader uploads them to an S3 bucket.
//!
//! The two destinations have separate tasks, schedules and retention, so a failure of one does not affect the other.
//! Each backup is written from a linearizable view: a master without quorum neither writes nor deletes any.
//! The file format is in `raftsman_backup`. The data of volumes takes another way: see [`VolumeBackups`].

mod content;
mod directory;
mod error;
mod key_file;
mod lease;
mod local;
mod plan;
mod s3;
mod status;
#[cfg(test)]
mod tests;
mod volumes;

pub use status::{BackupAge, BackupStatus};
pub use volumes::VolumeBackups;

use content::{Content, Encryption};
use directory::Directory;
use key_file::KeyFile;
use local::LocalBackups;
use plan::Policy;
use raftsman_apiserver::BackupSource;
use raftsman_backup::Passphrase;
use raftsman_config::HostConfig;
use raftsman_master_base::LeaderStatus;
use raftsman_master_quota::Limits;
use raftsman_reconciler::{Clock, SystemClock};
use raftsman_state::View;
use raftsman_state::store::Store;
use raftsman_util::panic_guard::restart_on_panic;
use raftsman_util::task::SpawnBoxed;
use s3::S3Backups;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, JoinSet};
use volumes::Root;

const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The wait after a linearizable read has failed. `raftsman status` reports a lost quorum by itself.
const QUORUM_RETRY_DELAY: Duration = Duration::from_secs(5);

/// A master's backup tasks.
pub struct ScheduledBackups {
    local: Option<LocalBackups>,
    s3: Option<S3Backups>,
    /// The places that a restored copy of the cluster can reach too.
    shared_roots: Vec<Root>,
    interval: Duration,
    context: Context,
}

/// Dependencies shared by both destinations.
#[derive(Clone)]
struct Context {
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    status: Arc<BackupStatus>,
    /// Where failures are reported.
    tasks: Arc<LeaderStatus>,
}

impl ScheduledBackups {
    pub fn new(
        config: &HostConfig,
        source: BackupSource,
        store: Arc<dyn Store>,
        limits: Limits,
        tasks: Arc<LeaderStatus>,
    ) -> Self {
        Self::with_clock(config, source, store, limits, tasks, Arc::new(SystemClock::new()))
    }

    fn with_clock(
        config: &HostConfig,
        source: BackupSource,
        store: Arc<dyn Store>,
        limits: Limits,
        tasks: Arc<LeaderStatus>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let backup = config.backup.clone().unwrap_or_default();
        let status = Arc::new(BackupStatus::new(clock.clone(), backup.interval()));
        let context = Context { store, clock, status, tasks };
        let interval = backup.interval();
        if !backup.is_enabled() {
            return Self { local: None, s3: None, shared_roots: Vec::new(), interval, context };
        }

        let shared_roots =
            backup.dir.clone().map(Root::Dir).into_iter().chain(backup.s3.clone().map(Root::S3)).collect();
        let mut policy = Policy::from_config(&backup);
        if backup.covers_volumes() {
            // A backup follows each one of the volumes, which keeps the schedule. This is for when those are late.
            policy = Policy { interval: policy.interval + policy.interval / 4, ramps_up: false, ..policy };
        }

        // A configured directory gets the passphrase or, with the consent that validation asks for, nothing. It never gets
        // this master's key, which would be lost when the backup is needed.
        let configured = backup.passphrase_file.clone().map_or(Encryption::None, Encryption::PassphraseFile);
        let encryption = match (&configured, &backup.dir) {
            (Encryption::None, None) => Encryption::MasterKey(KeyFile::new(config)),
            _ => configured.clone(),
        };

        let directory = Directory::new(config, backup.dir, limits);
        let local =
            LocalBackups::new(context.clone(), Content { source: source.clone(), encryption }, directory, policy);
        let s3 =
            backup.s3.map(|s3| S3Backups::new(context.clone(), Content { source, encryption: configured }, s3, policy));

        Self { local: Some(local), s3, shared_roots, interval, context }
    }

    /// The passphrases that this master's scheduled backups may have, as far as their files can be read.
    pub fn passphrases(config: &HostConfig) -> Vec<Passphrase> {
        let file = config.backup.as_ref().and_then(|backup| backup.passphrase_file.as_deref());
        let configured = file.and_then(|path| content::read_passphrase(path).ok());
        configured.into_iter().chain(KeyFile::new(config).passphrases()).collect()
    }

    pub fn status(&self) -> Arc<BackupStatus> {
        self.context.status.clone()
    }

    /// Starts the tasks. They run until the result is dropped.
    pub fn spawn(self) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        if let Some(local) = self.local {
            tasks.spawn_boxed(async move { restart_on_panic("scheduled-backups", || local.clone().run()).await });
        }
        if let Some(s3) = self.s3 {
            tasks.spawn_boxed(async move { restart_on_panic("s3-backups", || s3.clone().run()).await });
        }
        for root in self.shared_roots {
            tasks.spawn_boxed(lease::keep(self.context.clone(), root, self.interval));
        }
        tasks
    }
}

impl Context {
    /// Returns `None` without quorum.
    async fn linearizable_view(&self) -> Option<View> {
        tokio::time::timeout(READ_TIMEOUT, self.store.read()).await.ok()?.ok()
    }
}

async fn blocking<T, E>(work: impl FnOnce() -> Result<T, E> + Send + 'static) -> Result<T, E>
where
    T: Send + 'static,
    E: From<JoinError> + Send + 'static,
{
    tokio::task::spawn_blocking(work).await?
}
