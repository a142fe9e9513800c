//! The image's record: whose it is, and what it is known to hold. It is replaced atomically.

use crate::group::Group;
use crate::options::LogBudget;
use crate::protocol::Cursor;
use crate::types::{CopyId, Lineage, LogId, term_of};
use raftsman_raft::codec;
use raftsman_raft::files::{File, Files};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

const NAME: &str = "meta";
const FORMAT_VERSION: u8 = 1;

const SLOT_BYTES: usize = 16 << 10;
pub(crate) const FILE_BYTES: u64 = 2 * SLOT_BYTES as u64;

/// How far an image may be ahead of its applied index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Horizon {
    /// No part of a later entry is in the image. The entry itself need not be committed: log IDs are ordered by term
    /// first, so whatever replaces it is followed by a greater one.
    pub(crate) entry: Option<LogId>,
    /// A transfer from the leader of this term has not finished, and may have brought parts of any entry of that term.
    pub(crate) transfer_term: Option<u64>,
}

impl Horizon {
    pub(crate) fn is_reached(&self, applied: Option<LogId>) -> bool {
        applied.is_some_and(|id| Some(id) >= self.entry && Some(term_of(&id)) > self.transfer_term)
    }

    pub(crate) fn begin_transfer(&mut self, term: u64) {
        self.transfer_term = self.transfer_term.max(Some(term));
    }

    /// `last` is the leader's last entry, which is at or after all that any transfer has brought so far.
    pub(crate) fn end_transfer(&mut self, last: LogId) {
        *self = Self { entry: self.entry.max(Some(last)), transfer_term: None };
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Meta {
    pub(crate) volume: String,
    pub(crate) id: CopyId,
    pub(crate) chunk_blocks: u64,
    pub(crate) log: LogBudget,
    /// The image has space and valid checksums for this many bytes, which is at least the volume's size.
    pub(crate) capacity: u64,
    /// The last checkpoint.
    pub(crate) group: Group,
    /// The checkpoint came from a transfer, so the log may end before it.
    pub(crate) is_transferred: bool,
    pub(crate) horizon: Horizon,
    /// Where an interrupted transfer may resume. It is reset before any entry is applied.
    pub(crate) cursor: Cursor,
    /// This copy has promised to renew no lease up to this epoch.
    pub(crate) ended_epoch: u64,
    /// A leader found that this copy had lost entries.
    pub(crate) is_retired: bool,
    /// A forced recovery has begun, and gives the copy this identity.
    pub(crate) recovering: Option<CopyId>,
    /// The lineage before the last recovery, whose log may have yet to be removed.
    pub(crate) previous: Option<Lineage>,
}

/// Two slots, each with a checksum, a length and the record. Both are written in turn, in place.
///
/// So a full disk cannot prevent an update, as it could the creation of a new file. A power loss tears at most one slot,
/// and damage to one slot never brings back an earlier record, as it would if the slots alternated.
pub(crate) struct MetaFile(Arc<dyn File>);

impl MetaFile {
    pub(crate) fn create(files: &dyn Files, meta: &Meta) -> io::Result<()> {
        let file = files.create(NAME)?;
        file.allocate(FILE_BYTES)?;

        Self(file).store(meta)?;
        files.sync_dir()
    }

    pub(crate) fn open(files: &dyn Files) -> io::Result<(Self, Meta)> {
        let directory = files.display_path();
        let file = Self(files.open(NAME)?);
        let mut slots = vec![0; FILE_BYTES as usize];
        file.0.read_at(&mut slots, 0)?;

        let damaged = || io::Error::new(io::ErrorKind::InvalidData, format!("{directory}/{NAME}: checksum mismatch"));
        let meta = match slots.chunks(SLOT_BYTES).find_map(record_in).ok_or_else(damaged)?.split_first() {
            Some((&FORMAT_VERSION, encoded)) => codec::decode(encoded)?,
            _ => {
                return Err(io::Error::other(format!("{directory} has another format: use the version that wrote it")));
            }
        };

        // The last update may have reached only one slot, or only the kernel's cache.
        file.store(&meta)?;
        files.sync_dir()?;
        Ok((file, meta))
    }

    pub(crate) fn store(&self, meta: &Meta) -> io::Result<()> {
        let record = codec::encode(&(FORMAT_VERSION, meta))?;
        let covered = [&(record.len() as u32).to_le_bytes(), record.as_slice()].concat();
        let slot = [&crc32c::crc32c(&covered).to_le_bytes(), covered.as_slice()].concat();
        if slot.len() > SLOT_BYTES {
            return Err(io::Error::other(format!("the volume's members and names take over {SLOT_BYTES} bytes")));
        }

        for offset in [0, SLOT_BYTES as u64] {
            self.0.write_at(&slot, offset)?;
            self.0.sync_data()?;
        }
        Ok(())
    }
}

fn record_in(slot: &[u8]) -> Option<&[u8]> {
    let (checksum, covered) = slot.split_first_chunk::<4>()?;
    let (length, rest) = covered.split_first_chunk::<4>()?;
    let record = rest.get(..u32::from_le_bytes(*length) as usize)?;

    (crc32c::crc32c(&covered[..length.len() + record.len()]) == u32::from_le_bytes(*checksum)).then_some(record)
}
