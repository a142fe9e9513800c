//! Watches this master's free disk space: publishes it, keeps the reserve file, and reclaims space when it is low.

use super::capacity::Capacity;
use super::limits::Limits;
use super::machine::DiskSpace;
use super::{QuotaStore, Reserve};
use raftsman_store::RaftStore;
use raftsman_store::border::Store;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Between measurements while the store is being written to.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// Between measurements otherwise. The kernel does not notify of free space.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Between two rewrites of the state database, at least.
const DEFRAGMENT_INTERVAL: Duration = Duration::from_secs(10);

/// The quota's background task.
pub struct Monitor {
    /// The store below the quota.
    pub store: Arc<RaftStore>,
    /// Where the cluster's limits are enforced.
    pub quota: Arc<QuotaStore>,
    /// This master's member id.
    pub member: u64,
    /// This master's limits.
    pub limits: Limits,
    /// The store's directory.
    pub directory: PathBuf,
}

impl Monitor {
    /// Runs until it is dropped.
    pub async fn run(&self) -> Infallible {
        // Free bytes while the disk is low.
        let low = watch::Sender::new(None);
        tokio::select! {
            never = self.measure(&low) => never,
            never = self.share(low.subscribe()) => never,
            never = self.defragment(low.subscribe()) => never,
        }
    }

    fn data_bytes(&self) -> u64 {
        let view = self.store.view();
        view.object_bytes() + view.history_bytes()
    }

    async fn pause(&self, revisions: &mut watch::Receiver<u64>) {
        sleep(BUSY_INTERVAL).await;
        let _ = timeout(IDLE_INTERVAL, revisions.changed()).await;
    }

    async fn measure(&self, low: &watch::Sender<Option<u64>>) -> Infallible {
        let mut revisions = self.store.revisions();
        let mut reserve_failed = false;
        loop {
            let (data, directory, limits) = (self.data_bytes(), self.directory.clone(), self.limits);
            let measured = tokio::task::spawn_blocking(move || {
                let free = DiskSpace::of(&directory)?.free;
                Some((free, Reserve::new(&directory, limits).maintain(data, free)))
            });
            if let Ok(Some((free, reserved))) = measured.await {
                if let (Err(error), false) = (&reserved, reserve_failed) {
                    tracing::warn!(%error, "cannot allocate the store's reserve file");
                }
                reserve_failed = reserved.is_err();
                let (was_low, headroom) = (low.borrow().is_some(), limits.headroom(data));
                let is_low = free < if was_low { headroom / 4 * 5 } else { headroom };
                if is_low && !was_low {
                    tracing::warn!(free, headroom, directory = %self.directory.display(), "the store's disk is nearly full");
                }
                low.send_replace(is_low.then_some(free));
                // A snapshot that does not fit would stop this master.
                self.store.keep_log_short(is_low && free > limits.snapshot(data));
            }
            self.pause(&mut revisions).await;
        }
    }

    /// Publishes this master's capacity and adopts the others'. Apart from `measure`, which a hanging disk may block.
    async fn share(&self, low: watch::Receiver<Option<u64>>) -> Infallible {
        let mut revisions = self.store.revisions();
        loop {
            let ready = self.store.health().borrow().ready;
            if ready {
                let own = Capacity { quota: self.limits.quota, disk_low: low.borrow().is_some() };
                if let Some(txn) = own.publish(&self.store.view(), self.member)
                    && let Err(error) = self.store.propose(txn).await
                {
                    tracing::debug!(%error, "cannot publish this master's capacity; retrying");
                }
                let members = self.store.members().borrow().clone();
                self.quota.refresh(&members);
            }
            self.pause(&mut revisions).await;
        }
    }

    async fn defragment(&self, mut low: watch::Receiver<Option<u64>>) -> Infallible {
        loop {
            // The sender outlives this future.
            let free = low.wait_for(Option::is_some).await.ok().and_then(|free| *free).unwrap_or(0);
            let (data, files) = (self.data_bytes(), self.store.state_file_bytes());
            let worthwhile = files > data + data / 4 + self.limits.segment();
            let fits = free > data + self.limits.snapshot(data);
            if worthwhile && fits {
                match self.store.defragment().await {
                    Ok(()) => tracing::info!(files, data, "defragmented the state database"),
                    Err(error) => tracing::warn!(%error, "cannot defragment the state database"),
                }
            }
            sleep(DEFRAGMENT_INTERVAL).await;
        }
    }
}
