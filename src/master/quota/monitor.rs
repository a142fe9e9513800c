//! Watches this master's free disk space: publishes it, limits writes by it, keeps the reserve file, and reclaims space.

use crate::capacity::Capacity;
use crate::limits::Limits;
use crate::machine::DiskSpace;
use crate::space::Space;
use crate::{QuotaStore, Reserve};
use parking_lot::Mutex;
use raftsman_state::store::{Store, StoreError};
use raftsman_store::RaftStore;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Measurement interval while the store is being written to.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// Measurement interval otherwise. The kernel has no notification for free space.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which throttled writes get new credit.
const REFILL_INTERVAL: Duration = Duration::from_secs(1);

/// The quota's background task.
pub struct Monitor {
    /// The store below the quota.
    pub store: Arc<RaftStore>,
    /// Where the cluster's limits are enforced.
    pub quota: Arc<QuotaStore>,
    /// This master's member id.
    pub member: u64,
    pub limits: Limits,
    /// The store's directory.
    pub directory: PathBuf,
}

/// State shared by the monitor's loops.
#[derive(Default)]
struct DiskState {
    low: AtomicBool,
    /// See [`Reserve::is_disk_full`].
    full: AtomicBool,
    /// Space should be reclaimed, and a snapshot fits.
    reclaim: watch::Sender<bool>,
    defragmenting: AtomicBool,
    /// Logged bytes that are known to be in the state database's files.
    flushed: AtomicU64,
}

impl Monitor {
    /// Runs until it is dropped.
    pub async fn run(&self) -> Infallible {
        let disk = DiskState::default();
        tokio::select! {
            never = self.measure(&disk) => never,
            never = self.sync_capacity(&disk) => never,
            never = self.reclaim(&disk) => never,
            never = self.refill() => never,
        }
    }

    async fn wait_for_next_poll(&self, revisions: &mut watch::Receiver<u64>) {
        let earliest = Instant::now() + BUSY_INTERVAL;

        // In this order, so that an idle store costs one wake-up.
        let _ = timeout(BUSY_INTERVAL + IDLE_INTERVAL, revisions.changed()).await;
        sleep_until(earliest).await;
    }

    /// `None` if the file system reports no size.
    async fn space(&self, disk: &DiskState) -> Option<Space> {
        // Before the free space, so that a write in between counts twice rather than not at all.
        let logged = self.store.logged_bytes().load(Ordering::Relaxed);
        let unflushed = logged.saturating_sub(disk.flushed.load(Ordering::Relaxed));

        let directory = self.directory.clone();
        let free = tokio::task::spawn_blocking(move || DiskSpace::from_path(&directory)).await.ok()??.free;
        let view = self.store.view();

        Some(Space {
            limits: self.limits,
            free,
            data: view.object_bytes() + view.history_bytes(),
            logged,
            unflushed,
            state_files: self.store.state_file_bytes(),
            snapshot_files: self.store.snapshot_file_bytes(),
        })
    }

    async fn measure(&self, disk: &DiskState) -> Infallible {
        let mut revisions = self.store.revisions();
        let reserve = Arc::new(Mutex::new(Reserve::new(&self.directory, self.limits)));
        let mut reserve_failed = false;
        loop {
            if let Some(space) = self.space(disk).await {
                self.quota.limit_writes(self.store.logged_bytes(), space.logged + space.allowance());
                let reclaim = (self.update_low(disk, &space) || space.is_tight()) && space.snapshot_fits();
                self.store.keep_log_short(reclaim);
                disk.reclaim.send_replace(reclaim);

                let reserve = Arc::clone(&reserve);
                let maintain = move || {
                    let mut reserve = reserve.lock();
                    (reserve.maintain(space.data, space.free), reserve.is_disk_full(space.data, space.free))
                };
                if let Ok((reserved, is_full)) = tokio::task::spawn_blocking(maintain).await {
                    disk.full.store(is_full, Ordering::Relaxed);
                    if let (Err(error), false) = (&reserved, reserve_failed) {
                        tracing::warn!(%error, "cannot allocate or release the store's reserve");
                    }
                    reserve_failed = reserved.is_err();
                }
            }
            self.wait_for_next_poll(&mut revisions).await;
        }
    }

    /// Decides whether the disk counts as nearly full.
    fn update_low(&self, disk: &DiskState, space: &Space) -> bool {
        let was_low = disk.low.load(Ordering::Relaxed);
        // A rewrite of the state uses the headroom that was kept for it.
        if disk.defragmenting.load(Ordering::Relaxed) {
            return was_low;
        }

        let free = space.free;
        let headroom = self.limits.headroom(space.data);
        let is_low = free < if was_low { headroom / 4 * 5 } else { headroom };
        if is_low && !was_low {
            tracing::warn!(free, headroom, directory = %self.directory.display(), "the store's disk is nearly full");
        }

        disk.low.store(is_low, Ordering::Relaxed);
        is_low
    }

    /// Publishes this master's capacity and adopts the others'. Separate from `measure`, which a hung disk may block.
    async fn sync_capacity(&self, disk: &DiskState) -> Infallible {
        let mut revisions = self.store.revisions();
        loop {
            let ready = self.store.health().borrow().ready;
            if ready {
                let own = Capacity {
                    quota: self.limits.quota,
                    disk_low: disk.low.load(Ordering::Relaxed),
                    disk_full: disk.full.load(Ordering::Relaxed),
                };
                if let Some(txn) = own.publish(&self.store.view(), self.member)
                    && let Err(error) = self.store.propose(txn).await
                {
                    tracing::debug!(%error, "cannot publish this master's capacity; retrying");
                }

                let members = self.store.members().borrow().clone();
                self.quota.refresh(&members);
                self.store.limit_history(super::limits::history_bytes(self.quota.usage().quota_bytes));
            }

            self.wait_for_next_poll(&mut revisions).await;
        }
    }

    /// Gives throttled writes their minimum rate.
    ///
    /// Each class of writes gets 2 MiB/s, or 512 KiB/s on a disk below 1 GiB.
    async fn refill(&self) -> Infallible {
        loop {
            self.quota.refill(self.limits.segment() / 8);
            sleep(REFILL_INTERVAL).await;
        }
    }

    async fn reclaim(&self, disk: &DiskState) -> Infallible {
        let mut wanted = disk.reclaim.subscribe();
        let mut revisions = self.store.revisions();
        let mut last_round = Instant::now();
        let mut last_rewrite = None;

        loop {
            // The sender outlives this future.
            let _ = wanted.wait_for(|wanted| *wanted).await;

            if let Some(space) = self.space(disk).await {
                let has_garbage = space.snapshot_is_stale() || space.should_defragment(last_rewrite.as_ref());
                let due = space.log_has_grown() || (has_garbage && last_round.elapsed() >= IDLE_INTERVAL);
                if due && space.snapshot_fits() {
                    if let Err(error) = self.reclaim_once(disk, space.logged, &mut last_rewrite).await {
                        tracing::warn!(%error, "cannot reclaim disk space");
                        sleep(IDLE_INTERVAL).await;
                    }
                    last_round = Instant::now();
                }
            }

            self.wait_for_next_poll(&mut revisions).await;
        }
    }

    /// Takes a snapshot, after which the log is purged, and rewrites the state database if that frees space.
    async fn reclaim_once(
        &self,
        disk: &DiskState,
        logged: u64,
        last_rewrite: &mut Option<Space>,
    ) -> Result<(), StoreError> {
        self.store.take_snapshot().await?;
        disk.flushed.store(logged, Ordering::Relaxed);

        let Some(space) = self.space(disk).await else { return Ok(()) };
        // The rewrite first flushes what was written during the snapshot.
        let after_flush = Space { free: space.free.saturating_sub(space.unflushed.min(space.data)), ..space };
        if !after_flush.should_defragment(last_rewrite.as_ref()) {
            return Ok(());
        }

        *last_rewrite = Some(space);
        disk.defragmenting.store(true, Ordering::Relaxed);
        let defragmented = self.store.defragment().await;
        disk.defragmenting.store(false, Ordering::Relaxed);
        defragmented?;

        disk.flushed.store(space.logged, Ordering::Relaxed);
        tracing::info!(files = space.state_files, data = space.data, "defragmented the state database");
        Ok(())
    }
}
