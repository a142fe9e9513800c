//! Groups: the entries and hard state written with one write and one sync.

use crate::codec::{decode, encode, encode_into};
use crate::types::{Entry, LogId, Vote};
use serde::{Deserialize, Serialize};
use std::io;

/// The state that a member persists besides entries. Every group carries all of it, so only the newest group is needed
/// to restore it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HardState {
    pub(crate) vote: Option<Vote>,
    /// The last known commit index; may be stale.
    pub(crate) committed: Option<LogId>,
    /// The last purged entry.
    pub(crate) purged: Option<LogId>,
    /// The oldest segment that holds a live entry.
    pub(crate) first_segment: u64,
}

/// Precedes the entries of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupHeader {
    pub(crate) hard_state: HardState,
    /// Before this group's entries are appended, entries after this index are removed (`Some(None)`: all of them).
    pub(crate) truncate: Option<Option<u64>>,
    /// Index of the group's first entry.
    pub(crate) first: u64,
    /// Number of entries, with consecutive indexes.
    pub(crate) count: u64,
}

/// Encodes the header with a length prefix.
pub(crate) fn encode_header(header: &GroupHeader) -> io::Result<Vec<u8>> {
    let bytes = encode(header)?;
    let mut out = length(bytes.len())?.to_vec();
    out.extend_from_slice(&bytes);
    Ok(out)
}

/// Appends an entry with a length prefix.
pub(crate) fn push_entry(entry: &Entry, out: &mut Vec<u8>) -> io::Result<()> {
    let begin = out.len();
    out.extend_from_slice(&[0; 4]);
    encode_into(entry, out)?;
    let bytes = length(out.len() - begin - 4)?;
    out[begin..begin + 4].copy_from_slice(&bytes);
    Ok(())
}

/// Splits a group into its header and its still encoded entries.
pub(crate) fn split(contents: &[u8]) -> io::Result<(GroupHeader, Vec<&[u8]>)> {
    let (header, mut rest) = split_record(contents)?;
    let header: GroupHeader = decode(header)?;

    let mut entries = Vec::new();
    while !rest.is_empty() {
        let (entry, after) = split_record(rest)?;
        entries.push(entry);
        rest = after;
    }

    if entries.len() as u64 != header.count {
        return Err(invalid(&format!("{} entries, but its header says {}", entries.len(), header.count)));
    }

    Ok((header, entries))
}

fn split_record(bytes: &[u8]) -> io::Result<(&[u8], &[u8])> {
    let short = || invalid("a length beyond its end");
    let (length, rest) = bytes.split_first_chunk().ok_or_else(short)?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or_else(short)
}

fn length(bytes: usize) -> io::Result<[u8; 4]> {
    u32::try_from(bytes).map(u32::to_le_bytes).map_err(|_| invalid("an entry of more than 4 GiB"))
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("invalid group with {reason}"))
}
