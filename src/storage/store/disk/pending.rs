//! The write buffer: applied changes that are not in the database yet.
//!
//! Without a write-ahead log, a record is not durable before the next flush anyway, and until then the Raft log has it.
//! Records are therefore buffered here, where most of a busy resource's are compacted away before they are ever
//! written. They share their bytes with the state.

use crate::codec::encode;
use crate::disk::encrypted;
use crate::disk::engine::Batch;
use crate::disk::record::{self, AppliedEntry, PendingChange, Progress, Record};
use crate::disk::sessions::Sessions;
use crate::encryption::Encryptor;
use raftsman_state::{Resource, State};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// The buffer is written once its objects reach this size, because a write copies them all at once. Larger than the
/// longest history.
const MAX_PENDING_BYTES: usize = 96 << 20;

/// A generous estimate of a record's key and metadata.
const RECORD_OVERHEAD: usize = 1024;

pub(super) struct Pending {
    /// By revision.
    changes: BTreeMap<u64, PendingChange>,
    /// The JSON size of `changes`.
    bytes: usize,
    /// Revisions whose records must be deleted from the database.
    dropped: Vec<u64>,
    floors: BTreeMap<Resource, u64>,
    sessions: Sessions,
    sessions_ended: bool,
    /// The progress including all pending changes; `None` if nothing is pending.
    progress: Option<Progress>,
    encryptor: Arc<Encryptor>,
}

impl Pending {
    /// An empty buffer for a database that holds `state`.
    pub(super) fn new(state: &State, encryptor: &Arc<Encryptor>) -> Self {
        Self {
            encryptor: encryptor.clone(),
            changes: BTreeMap::new(),
            bytes: 0,
            dropped: Vec::new(),
            floors: BTreeMap::new(),
            sessions: Sessions::from_state(state),
            sessions_ended: false,
            progress: None,
        }
    }

    /// Buffers the next applied entries.
    pub(super) fn add(&mut self, entries: &[AppliedEntry], progress: Progress) {
        for entry in entries {
            self.sessions.record_outcome(entry);
            for change in &entry.applied.changes {
                self.bytes += change.object.json_len();
                self.changes.insert(change.revision, change.as_ref().into());
            }

            for revision in &entry.applied.dropped {
                match self.changes.remove(revision) {
                    Some(never_written) => self.bytes -= never_written.object.json_len(),
                    None => self.dropped.push(*revision),
                }
            }

            self.floors.extend(entry.applied.floors.iter().cloned());
            self.sessions_ended |= entry.applied.sessions_ended;
        }

        self.progress = Some(progress);
    }

    pub(super) fn is_dirty(&self) -> bool {
        self.progress.is_some()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= MAX_PENDING_BYTES
    }

    pub(super) fn fill_batch(&self, batch: &mut dyn Batch) -> io::Result<()> {
        batch.reserve(self.bytes + self.changes.len() * RECORD_OVERHEAD);

        let mut encoded = Vec::new();
        for (revision, change) in &self.changes {
            encoded.clear();
            Record::encode(change, &mut encoded)?;
            let key = record::change_key(*revision);

            if change.deleted || !self.encryptor.encrypts(&change.object.key.resource) {
                batch.put(&key, &encoded);
            } else {
                batch.put(&key, &encrypted::encrypt_record(&self.encryptor, *revision, change.previous, &encoded)?);
            }
        }

        for revision in &self.dropped {
            batch.delete(&record::change_key(*revision));
        }
        for (resource, floor) in &self.floors {
            batch.put(&record::floor_key(resource.as_str()), &encode(floor)?);
        }

        if self.sessions_ended {
            batch.delete_range(&[record::SESSION], &[record::SESSION + 1]);
        }
        for (member, session) in self.sessions.dirty() {
            batch.put(&record::session_key(member), &encode(session)?);
        }

        if let Some(progress) = &self.progress {
            batch.put(record::PROGRESS, &encode(progress)?);
        }

        Ok(())
    }

    /// Clears the buffer after its batch was written.
    pub(super) fn mark_written(&mut self) {
        self.changes.clear();
        self.bytes = 0;
        self.dropped = Vec::new();
        self.floors.clear();
        self.sessions.mark_written();
        self.sessions_ended = false;
        self.progress = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::tests::disk::txn;

    /// Counts what is written.
    #[derive(Default)]
    struct Counted {
        puts: usize,
        deletes: usize,
    }

    impl Batch for Counted {
        fn put(&mut self, key: &[u8], _: &[u8]) {
            self.puts += usize::from(key[0] == record::CHANGE);
        }

        fn delete(&mut self, _: &[u8]) {
            self.deletes += 1;
        }

        fn delete_range(&mut self, _: &[u8], _: &[u8]) {}
    }

    #[test]
    fn changes_compacted_before_a_write_are_never_written() {
        let mut state = State::default();
        let mut pending = Pending::new(&state, &Encryptor::disabled());
        let mut add = |pending: &mut Pending, range: std::ops::Range<u64>| {
            let mut changes = 0;
            let mut dropped = 0;
            for n in range {
                let txn = txn(n);
                let applied = state.apply(1, &txn);
                changes += applied.changes.len();
                dropped += applied.dropped.len();
                pending.add(&[AppliedEntry { applied, origin: txn.origin }], Progress::default());
            }
            (changes, dropped)
        };

        let (changes, dropped) = add(&mut pending, 0..100);
        assert!(dropped > 20, "{dropped} of {changes}");
        let mut written = Counted::default();
        pending.fill_batch(&mut written).unwrap();
        assert_eq!((written.puts, written.deletes), (changes - dropped, 0));

        pending.mark_written();
        assert!(!pending.is_dirty() && pending.bytes == 0);

        // Now some are in the database.
        let (changes, dropped) = add(&mut pending, 100..200);
        let mut written = Counted::default();
        pending.fill_batch(&mut written).unwrap();
        assert!(written.deletes > 0 && written.deletes < dropped, "{} of {dropped}", written.deletes);
        assert_eq!(written.puts + dropped, changes + written.deletes);

        let expected_bytes: usize = pending.changes.values().map(|change| change.object.json_len()).sum();
        assert_eq!(pending.bytes, expected_bytes);
    }
}
