//! Copies of the state while it is being written: snapshots.

use crate::disk::Directory;
use crate::disk::engine::Copier;
use crate::disk::snapshots::Current;
use crate::raft::types::SnapshotMeta;
use parking_lot::{Mutex, MutexGuard};
use std::io;
use std::sync::Arc;

/// Makes them on whichever thread asks.
pub(super) struct Copies {
    directory: Arc<Directory>,
    copier: Mutex<Copier>,
}

impl Copies {
    pub(super) fn new(directory: Arc<Directory>, copier: Copier) -> Self {
        Self { directory, copier: Mutex::new(copier) }
    }

    /// What copies the database that is open now. Whoever closes that one holds it meanwhile, so that no copy is being made.
    pub(super) fn copier(&self) -> MutexGuard<'_, Copier> {
        self.copier.lock()
    }

    /// Has nothing left in the database's files of what was overwritten or removed before; gives the number from which on snapshots
    /// hold none of it either.
    pub(super) fn compact(&self) -> io::Result<u64> {
        // Nobody copies or closes it meanwhile.
        let copier = self.copier();
        (copier.compact)()?;
        Ok(self.directory.next_snapshot())
    }

    /// See [`Copier::defragment`].
    pub(super) fn defragment(&self) -> io::Result<()> {
        (self.copier().defragment)()
    }

    pub(super) fn next_snapshot(&self) -> u64 {
        self.directory.next_snapshot()
    }

    /// Copies at least what was written before; all of it is on disk too.
    pub(super) fn make(&self) -> io::Result<Current> {
        let directory = self.directory.new_snapshot();
        (self.copier().copy)(directory.name())?;
        // Writing went on meanwhile: only the copy itself tells how far it is.
        let progress = self.directory.progress(&directory)?;
        let meta = SnapshotMeta { last_log_id: progress.applied, last_membership: (*progress.membership).clone() };
        Ok(Current { meta, directory })
    }
}
