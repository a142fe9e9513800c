//! Re-encryption: rewrites a member's disk so that all sensitive data is encrypted with the newest key.

use crate::disk::Disk;
use crate::encryption::Encryptor;
use crate::log::LogStorage;
use crate::member::Core;
use crate::raft::types::{Raft, Snapshot};
use crate::rt::{self, Instant};
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use raftsman_state::store::StoreError;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Interval for polling Raft and the log writer.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const RETRY_DELAY: Duration = Duration::from_secs(10);

/// A requested snapshot is requested again after this time.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long old entries are kept for lagging followers. After that they are purged, and such followers get a snapshot.
const FOLLOWER_GRACE_PERIOD: Duration = Duration::from_secs(30);

pub(crate) struct Reencryptor {
    pub(crate) core: Weak<Core>,
    pub(crate) disk: Disk,
    pub(crate) log: LogStorage,
    pub(crate) encryptor: Arc<Encryptor>,
    /// The member's current snapshot, which keeps old state files alive until it is replaced.
    pub(crate) snapshot: Arc<Mutex<Option<Snapshot>>>,
}

/// Re-encrypts whenever that is needed, as long as the member serves.
pub(crate) async fn reencrypt(reencryptor: Reencryptor) {
    let mut changes = reencryptor.encryptor.changes();
    loop {
        changes.borrow_and_update();
        if reencryptor.encryptor.needs_reencryption() {
            match reencryptor.run_once().await {
                Ok(()) => {}
                Err(error) if reencryptor.is_running() => {
                    tracing::warn!(%error, "re-encryption of this master's disk failed; will retry");
                    rt::sleep(RETRY_DELAY).await;
                }
                // This task is cancelled when the member stops.
                Err(_) => std::future::pending().await,
            }
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}

impl Reencryptor {
    fn core(&self) -> Result<Arc<Core>, StoreError> {
        let core = self.core.upgrade().ok_or(StoreError::Closed)?;
        core.check_running().map(|()| core)
    }

    fn is_running(&self) -> bool {
        self.core().is_ok()
    }

    /// Polls until `condition` holds.
    async fn wait_until(&self, mut condition: impl FnMut(&Core, &Raft) -> bool) -> Result<(), StoreError> {
        loop {
            {
                let core = self.core()?;
                if core.raft.get().is_some_and(|raft| condition(&core, raft)) {
                    return Ok(());
                }
            }
            rt::sleep(POLL_INTERVAL).await;
        }
    }

    async fn run_once(&self) -> Result<(), StoreError> {
        // Raft replays the log when it starts.
        self.wait_until(|_, _| true).await?;
        let Some(key) = self.encryptor.primary_key_id() else { return Ok(()) };
        self.encryptor.begin_reencryption();
        tracing::info!(%key, "re-encrypting this master's disk");
        let start = Instant::now();

        // Switch the log to new files. The old ones can be deleted only when the state includes all their entries.
        self.log.renew().await.map_err(StoreError::storage)?;
        let last = self.log.last_index().unwrap_or(0);
        let applied = |core: &Core| core.published.applied.index().unwrap_or(0);
        // Some of those entries may be replaced instead of committed.
        self.wait_until(|core, _| applied(core) >= last.min(self.log.last_index().unwrap_or(0))).await?;
        let (last, upto) = {
            let core = self.core()?;
            (last.min(applied(&core)), core.published.view().revision())
        };
        let mut from = Some(0);
        while let Some(at) = from {
            self.encryptor.set_remaining(Some(at..=upto));
            from = self.disk.reencrypt(at).await.map_err(StoreError::storage)?;
        }
        self.encryptor.set_remaining(Some(upto + 1..=upto));
        let number = self.disk.compact().await.map_err(StoreError::storage)?;
        self.replace_snapshot(last, number).await?;

        let deadline = Instant::now() + FOLLOWER_GRACE_PERIOD;
        self.wait_until(|_, raft| Instant::now() >= deadline || is_replicated(raft, last)).await?;
        while self.log.log().old_files() > 0 {
            if let Some(raft) = self.core()?.raft.get() {
                // This fails only if Raft has stopped, which is reported elsewhere.
                let _ = raft.trigger().purge_log(last).await;
            }
            rt::sleep(POLL_INTERVAL).await;
            self.log.remove_old_files().await.map_err(StoreError::storage)?;
        }
        self.encryptor.finish_reencryption(key).map_err(StoreError::storage)?;
        self.encryptor.set_remaining(None);
        tracing::info!(%key, seconds = start.elapsed().as_secs(), "re-encryption finished");
        Ok(())
    }

    /// Waits for a snapshot numbered at least `number`. Older ones share files with the state before re-encryption.
    async fn replace_snapshot(&self, last: u64, number: u64) -> Result<(), StoreError> {
        let done = |raft: &Raft| {
            let covered = raft.metrics().borrow_watched().snapshot.as_ref().map(|id| id.index());
            let current = self.snapshot.lock().as_ref().and_then(|current| current.snapshot.number());
            covered >= Some(last) && current >= Some(number)
        };

        let mut requested = None;
        loop {
            let core = self.core()?;
            if let Some(raft) = core.raft.get() {
                if done(raft) {
                    return Ok(());
                }
                if requested.is_none_or(|requested: Instant| requested.elapsed() >= SNAPSHOT_TIMEOUT) {
                    requested = Some(Instant::now());
                    let _ = raft.trigger().snapshot().await;
                }
            }

            drop(core);
            rt::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Whether all followers have the entries up to `last`. Always true on a member that does not lead.
fn is_replicated(raft: &Raft, last: u64) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let mut others = metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id);
    others.all(|(_, matched)| matched.as_ref().is_some_and(|matched| matched.index() >= last))
}
