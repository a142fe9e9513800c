//! The layout of a member's data directory, and snapshot installation.

use crate::disk::db::StateDb;
use crate::disk::engine::EngineFactory;
use crate::disk::load;
use crate::disk::record::Progress;
use crate::disk::snapshots::SnapshotDir;
use crate::encryption::Encryptor;
use crate::files::{Files, Tree};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The state database.
const STATE: &str = "state";

/// The previous state, while a snapshot is replacing it.
const OLD_STATE: &str = "state.old";

/// Temporary snapshot directories; cleared at startup.
const SNAPSHOTS: &str = "snapshots";

/// A snapshot that is being received. Kept across restarts so that the transfer can resume.
const INCOMING: &str = "incoming";

const COPY_CHUNK_BYTES: usize = 1 << 20;

/// `log/`, `state/`, `snapshots/` and `incoming/`.
pub(crate) struct DataDir {
    tree: Arc<dyn Tree>,
    engines: Arc<dyn EngineFactory>,
    counter: AtomicU64,
    encryptor: Arc<Encryptor>,
}

impl DataDir {
    /// Finishes an interrupted swap of the state and removes left-over snapshots.
    pub(crate) fn open(tree: Arc<dyn Tree>, engines: Arc<dyn EngineFactory>) -> io::Result<Self> {
        if !tree.exists(STATE)? && tree.exists(OLD_STATE)? {
            tree.rename(OLD_STATE, STATE)?;
        }
        // The process or disk may have failed before the last swap was synced. A power loss would then undo the swap,
        // although the log starts after it.
        tree.sync("")?;
        tree.remove(OLD_STATE)?;
        tree.remove(SNAPSHOTS)?;
        tree.directory(SNAPSHOTS)?;
        Ok(Self { tree, engines, counter: AtomicU64::new(0), encryptor: Encryptor::disabled() })
    }

    pub(crate) fn with_encryptor(self, encryptor: Arc<Encryptor>) -> Self {
        Self { encryptor, ..self }
    }

    pub(crate) fn encryptor(&self) -> &Arc<Encryptor> {
        &self.encryptor
    }

    /// Opens the state's database, or creates it.
    pub(super) fn open_state(&self) -> io::Result<StateDb> {
        Ok(StateDb::new(self.engines.open(STATE)?))
    }

    /// Allocates a name for a new snapshot. Its directory does not exist yet.
    pub(crate) fn new_snapshot(&self) -> SnapshotDir {
        let number = self.counter.fetch_add(1, Ordering::Relaxed);
        SnapshotDir::new(self.tree.clone(), format!("{SNAPSHOTS}/{number}"))
    }

    pub(super) fn next_snapshot_number(&self) -> u64 {
        self.counter.load(Ordering::Relaxed)
    }

    /// The directory for receiving a snapshot, including what an earlier attempt left.
    pub(crate) fn incoming(&self) -> io::Result<Arc<dyn Files>> {
        self.tree.directory(INCOMING)
    }

    /// Turns the completely received files into a snapshot.
    pub(crate) fn finish_incoming(&self) -> io::Result<SnapshotDir> {
        let snapshot = self.new_snapshot();
        self.tree.rename(INCOMING, snapshot.name())?;
        Ok(snapshot)
    }

    /// Reads the applied progress of a snapshot.
    pub(super) fn progress(&self, snapshot: &SnapshotDir) -> io::Result<Progress> {
        StateDb::new(self.engines.open_read_only(snapshot.name())?).progress()
    }

    /// Reads a whole snapshot before it may replace a good state, because it may have been corrupted on the sender's
    /// disk.
    pub(crate) fn verify(&self, snapshot: &SnapshotDir) -> io::Result<()> {
        load::verify(&StateDb::new(self.engines.open_read_only(snapshot.name())?), &self.encryptor)
    }

    /// Re-encrypts with this member's key the records that the sender encrypted with its `keys` or had yet to encrypt.
    pub(crate) fn reencrypt_snapshot(&self, snapshot: &SnapshotDir, keys: &[u8]) -> io::Result<()> {
        let (encryptor, settled) = self.encryptor.with_peer_keys(keys)?;
        let mut db = StateDb::new(self.engines.open(snapshot.name())?);

        let mut from = Some(0);
        while let Some(at) = from {
            from = db.reencrypt(&encryptor, at)?;
        }
        db.flush()?;

        if !settled {
            // Superseded plaintext may remain in the SST files.
            self.encryptor.mark_plaintext();
        }
        Ok(())
    }

    /// Discards a partly received snapshot.
    pub(crate) fn remove_incoming(&self) -> io::Result<()> {
        self.tree.remove(INCOMING)
    }

    /// A copy (hard links) of a snapshot's files.
    fn copy_of(&self, snapshot: &SnapshotDir) -> io::Result<SnapshotDir> {
        let fresh = self.new_snapshot();
        let from = snapshot.open()?;
        let to = fresh.open()?;

        for (name, size) in snapshot.files()? {
            // SST files are immutable; everything else in a checkpoint (MANIFEST, CURRENT, OPTIONS) may change.
            if name.ends_with(".sst") {
                self.tree.link(&name, snapshot.name(), fresh.name())?;
            } else {
                copy_file(&*from, &*to, &name, size)?;
            }
        }

        to.sync_dir()?;
        Ok(fresh)
    }

    /// Replaces the closed state database with a copy of a snapshot. A crash at any point leaves either the old state
    /// or the new one.
    pub(crate) fn swap_state(&self, snapshot: &SnapshotDir) -> io::Result<()> {
        let fresh = self.copy_of(snapshot)?;
        self.tree.remove(OLD_STATE)?;
        if self.tree.exists(STATE)? {
            self.tree.rename(STATE, OLD_STATE)?;
        }
        self.tree.rename(fresh.name(), STATE)?;
        self.tree.sync("")?;
        self.tree.remove(OLD_STATE)
    }
}

fn copy_file(from: &dyn Files, to: &dyn Files, name: &str, size: u64) -> io::Result<()> {
    let source = from.open(name)?;
    let copy = to.create(name)?;
    let mut offset = 0;
    while offset < size {
        let mut chunk = vec![0; COPY_CHUNK_BYTES.min(usize::try_from(size - offset).unwrap_or(COPY_CHUNK_BYTES))];
        source.read_at(&mut chunk, offset)?;
        copy.write_at(&chunk, offset)?;
        offset += chunk.len() as u64;
    }
    copy.sync_data()
}
