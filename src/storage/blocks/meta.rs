//! The image's record: whose it is, and what it is known to hold. It is replaced atomically.

use crate::group::Group;
use crate::types::{CopyId, Lineage, LogId, term_of};
use raftsman_raft::codec;
use raftsman_raft::files::{Files, checksummed};
use serde::{Deserialize, Serialize};
use std::io;

const NAME: &str = "meta";
const FORMAT_VERSION: u8 = 1;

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
    /// The image has space and valid checksums for this many bytes, which is at least the volume's size.
    pub(crate) capacity: u64,
    /// The last checkpoint.
    pub(crate) group: Group,
    /// The checkpoint came from a transfer, so the log may end before it.
    pub(crate) is_transferred: bool,
    pub(crate) horizon: Horizon,
    /// This copy has promised to renew no lease up to this epoch.
    pub(crate) ended_epoch: u64,
    /// A leader found that this copy had lost entries.
    pub(crate) is_retired: bool,
    /// A forced recovery has begun, and gives the copy this identity.
    pub(crate) recovering: Option<CopyId>,
    /// The lineage before the last recovery, whose log may have yet to be removed.
    pub(crate) previous: Option<Lineage>,
}

impl Meta {
    pub(crate) fn load(files: &dyn Files) -> io::Result<Self> {
        let directory = files.display_path();
        let missing = || io::Error::new(io::ErrorKind::NotFound, format!("{directory}/{NAME} is missing"));

        match checksummed::read(files, NAME)?.ok_or_else(missing)?.split_first() {
            Some((&FORMAT_VERSION, encoded)) => codec::decode(encoded),
            _ => Err(io::Error::other(format!("{directory} has another format: use the version that wrote it"))),
        }
    }

    pub(crate) fn store(&self, files: &dyn Files) -> io::Result<()> {
        let mut bytes = vec![FORMAT_VERSION];
        codec::encode_into(self, &mut bytes)?;
        checksummed::write(files, NAME, &bytes)
    }
}
