//! Creates snapshots (checkpoints) of the state database while it is being written.

use crate::disk::DataDir;
use crate::disk::engine::Maintenance;
use crate::disk::snapshots::LocalSnapshot;
use crate::raft::types::SnapshotMeta;
use parking_lot::{Mutex, MutexGuard};
use std::io;
use std::sync::Arc;

/// Runs on the calling thread.
pub(super) struct Checkpointer {
    directory: Arc<DataDir>,
    maintenance: Mutex<Maintenance>,
}

impl Checkpointer {
    pub(super) fn new(directory: Arc<DataDir>, maintenance: Maintenance) -> Self {
        Self { directory, maintenance: Mutex::new(maintenance) }
    }

    /// The handle of the open database. Hold this lock while closing the database, so that no checkpoint is in
    /// progress.
    pub(super) fn maintenance(&self) -> MutexGuard<'_, Maintenance> {
        self.maintenance.lock()
    }

    /// Purges overwritten and deleted data from the database files. Returns the number of the first snapshot that is
    /// free of it too.
    pub(super) fn compact(&self) -> io::Result<u64> {
        // The lock prevents concurrent checkpoints and closing.
        let maintenance = self.maintenance();
        (maintenance.compact)()?;
        Ok(self.directory.next_snapshot_number())
    }

    /// See [`Maintenance::defragment`].
    pub(super) fn defragment(&self) -> io::Result<()> {
        (self.maintenance().defragment)()
    }

    pub(super) fn next_snapshot_number(&self) -> u64 {
        self.directory.next_snapshot_number()
    }

    pub(super) fn empty_snapshot(&self) -> LocalSnapshot {
        let meta = SnapshotMeta { last_log_id: None, last_membership: Default::default() };

        LocalSnapshot { meta, directory: self.directory.new_snapshot() }
    }

    /// Creates a durable checkpoint that includes at least all earlier writes.
    pub(super) fn create_snapshot(&self) -> io::Result<LocalSnapshot> {
        let directory = self.directory.new_snapshot();
        (self.maintenance().checkpoint)(directory.name())?;
        // Writes may have continued meanwhile, so read the progress from the checkpoint itself.
        let progress = self.directory.progress(&directory)?;
        let meta = SnapshotMeta { last_log_id: progress.applied, last_membership: (*progress.membership).clone() };
        Ok(LocalSnapshot { meta, directory })
    }
}
