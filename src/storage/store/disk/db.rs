//! Typed access to the state database.

use crate::codec::decode;
use crate::disk::encrypted;
use crate::disk::engine::{Engine, Maintenance};
use crate::disk::pending::Pending;
use crate::disk::record::{self, Progress};
use crate::encryption::Encryptor;
use std::io;

/// Bytes of records to scan per re-encryption batch.
const REENCRYPT_BATCH_BYTES: usize = 8 << 20;

pub(crate) struct StateDb {
    engine: Box<dyn Engine>,
}

impl StateDb {
    pub(crate) fn new(engine: Box<dyn Engine>) -> Self {
        Self { engine }
    }

    pub(crate) fn progress(&self) -> io::Result<Progress> {
        let stored = self.engine.get(record::PROGRESS)?;
        stored.map_or_else(|| Ok(Progress::default()), |bytes| decode(&bytes))
    }

    /// Visits every record with the key prefix `tag`, in order.
    pub(crate) fn scan(&self, tag: u8, mut visit: impl FnMut(&[u8], &[u8]) -> io::Result<()>) -> io::Result<()> {
        self.engine.scan(&[tag], &[tag], &mut |key, value| visit(key, value).map(|()| true))
    }

    /// Re-encrypts one batch of outdated records, starting at revision `from`. Returns the revision to continue at, if
    /// there are more.
    pub(crate) fn reencrypt(&mut self, encryptor: &Encryptor, from: u64) -> io::Result<Option<u64>> {
        let mut rewritten = Vec::new();
        let mut bytes = 0;
        let mut next = None;

        self.engine.scan(&[record::CHANGE], &record::change_key(from), &mut |key, value| {
            let [revision] =
                record::parse_key(record::CHANGE, key).ok_or_else(|| io::Error::other("invalid change key"))?;
            if bytes >= REENCRYPT_BATCH_BYTES {
                next = Some(revision);
                return Ok(false);
            }

            bytes += value.len();
            if let Some(record) = encrypted::reencrypt_record(encryptor, revision, value)? {
                rewritten.push((key.to_vec(), record));
            }
            Ok(true)
        })?;

        if !rewritten.is_empty() {
            self.engine.write(&mut |batch| {
                rewritten.iter().for_each(|(key, record)| batch.put(key, record));
                Ok(())
            })?;
        }

        Ok(next)
    }

    /// Writes the pending changes in one batch, without a write-ahead log.
    pub(crate) fn write(&mut self, pending: &mut Pending) -> io::Result<()> {
        self.engine.write(&mut |batch| pending.fill_batch(batch))?;
        pending.mark_written();
        Ok(())
    }

    /// Everything written so far is on disk when this returns.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.engine.flush()
    }

    /// A handle for checkpointing and compacting the database from another thread.
    pub(crate) fn maintenance(&self) -> Maintenance {
        self.engine.maintenance()
    }
}
