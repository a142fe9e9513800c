//! Returns disk space to the file system sooner than routine compaction would.

use super::{RaftStore, storage};
use crate::border::StoreError;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::atomic::Ordering;

impl RaftStore {
    /// While set, snapshots are frequent and log entries are purged as soon as every member has them.
    pub fn keep_log_short(&self, short: bool) {
        self.core.short_log.store(short, Ordering::Relaxed);
    }

    /// Size of the state database's files at the last measurement, including records that were deleted since.
    pub fn state_file_bytes(&self) -> u64 {
        self.core.sizes.lock().state()
    }

    /// Rewrites the state database without its deleted records. Needs free space for one copy of the objects and their history.
    ///
    /// # Errors
    /// The member has stopped, or its disk fails.
    pub fn defragment(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            let raft = self.core.raft()?;
            let disk = self.disk.lock().clone().ok_or(StoreError::Closed)?;
            disk.written().await.map_err(storage)?;
            disk.compact().await.map_err(storage)?;
            // The current snapshot holds hard links to the old files.
            raft.trigger().snapshot().await.map_err(|error| StoreError::Storage(error.to_string()))
        }
        .boxed()
    }
}
