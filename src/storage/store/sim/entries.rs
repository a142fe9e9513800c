//! Digests of a member's log entries, for comparing members.

use crate::codec::encode;
use crate::raft::types::term_of;
use crate::store::RaftStore;
use openraft::entry::RaftEntry;
use openraft::storage::RaftLogStorage;
use raftsman_state::store::{Store, StoreError};
use std::io;

/// Identifies a log entry and its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryDigest {
    pub index: u64,
    pub term: u64,
    /// FNV-1a of the encoded entry.
    pub digest: u64,
}

/// Returns the applied entries in the log, starting at `from`.
pub(crate) async fn committed(store: &RaftStore, from: u64) -> Result<Vec<EntryDigest>, StoreError> {
    let mut log = store.peer_handler().log().ok_or(StoreError::Closed)?;

    let purged = log.get_log_state().await.map_err(StoreError::storage)?.last_purged_log_id;
    let first = purged.map_or(0, |purged| purged.index() + 1).max(from);
    let end = store.status().applied + 1;
    if first >= end {
        return Ok(Vec::new());
    }

    let entries = log.reader().read(first, end, usize::MAX).await.map_err(StoreError::storage)?;
    // An installed snapshot is applied before the log is purged. Until then the log ends below the applied index, and may
    // hold entries that were never committed.
    if entries.last().is_none_or(|last| last.index() + 1 < end) {
        return Ok(Vec::new());
    }

    let digest = |bytes: Vec<u8>| {
        bytes
            .iter()
            .fold(0xcbf2_9ce4_8422_2325, |digest: u64, byte| (digest ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
    };
    let digests = entries.iter().map(|entry| {
        Ok(EntryDigest { index: entry.index(), term: term_of(&entry.log_id()), digest: digest(encode(entry)?) })
    });
    digests.collect::<io::Result<_>>().map_err(StoreError::storage)
}
