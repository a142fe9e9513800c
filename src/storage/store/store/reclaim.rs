//! Returns disk space to the file system sooner than routine compaction would.

use super::RaftStore;
use crate::member::Sizes;
use crate::rt;
use futures::FutureExt;
use futures::future::BoxFuture;
use raftsman_state::store::StoreError;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Interval for polling a requested snapshot. Raft does not report one that ends at the same entry as the last.
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl RaftStore {
    /// While set, snapshots are frequent and log entries are purged as soon as every member has them.
    pub fn keep_log_short(&self, short: bool) {
        self.core.short_log.store(short, Ordering::Relaxed);
    }

    /// Lowers [`crate::HistoryLimits::total_bytes`] to what the smallest member can hold. The leader's limit applies to all.
    pub fn limit_history(&self, bytes: u64) {
        self.core.max_history_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Size of the state database's files at the last measurement, including records that were deleted since.
    pub fn state_file_bytes(&self) -> u64 {
        self.core.sizes.lock().state()
    }

    /// Size of the snapshots' files at the last measurement, including those shared with the state database.
    pub fn snapshot_file_bytes(&self) -> u64 {
        self.core.sizes.lock().snapshots()
    }

    /// Counts the bytes appended to this member's log since it was opened, whichever member proposed them.
    pub fn logged_bytes(&self) -> Arc<AtomicU64> {
        self.core.metrics.logged_bytes.clone()
    }

    /// Replaces the current snapshot, which frees the files that only that one kept, and measures the files again.
    ///
    /// # Errors
    /// The member has stopped, or its disk fails.
    pub fn take_snapshot(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            let wanted = self.disk.lock().as_ref().ok_or(StoreError::Closed)?.next_snapshot_number();
            while self.snapshot_number() < Some(wanted) {
                // Raft ignores the request while it builds an earlier snapshot.
                let requested = self.core.raft()?.trigger().snapshot().await;
                requested.map_err(StoreError::storage)?;
                rt::sleep(SNAPSHOT_POLL_INTERVAL).await;
            }

            let tree = self.tree.clone();
            if let Ok(Ok(sizes)) = rt::blocking(move || Sizes::measure(&*tree)).await {
                *self.core.sizes.lock() = sizes;
            }

            Ok(())
        }
        .boxed()
    }

    fn snapshot_number(&self) -> Option<u64> {
        let current = self.snapshot.upgrade()?;
        let current = current.lock();
        current.as_ref()?.snapshot.number()
    }

    /// Rewrites the state database without its deleted records. Needs free space for one copy of the objects and their history.
    ///
    /// # Errors
    /// The member has stopped, or its disk fails.
    pub fn defragment(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            self.core.raft()?;
            let disk = self.disk.lock().clone().ok_or(StoreError::Closed)?;
            disk.wait_written().await.map_err(StoreError::storage)?;
            disk.defragment().await.map_err(StoreError::storage)?;
            drop(disk);
            // The current snapshot holds hard links to the old files.
            self.take_snapshot().await
        }
        .boxed()
    }
}
