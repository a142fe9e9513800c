//! The errors of everything but block I/O. The caller knows the volume, and adds its name.

use crate::group::Holder;
use crate::types::MemberId;
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("this node has no such copy")]
    NotFound,
    #[error("this node already has a copy; open it, or delete it first")]
    Exists,
    /// The copy can never be opened again.
    #[error("this node's copy is damaged: {0}")]
    Damaged(String),
    #[error(transparent)]
    Io(io::Error),
    #[error("this node's copy has stopped: {0}")]
    Stopped(String),
    /// The operation may still take effect, and can be repeated.
    #[error("a majority of the copies did not respond in time, or this copy has yet to catch up")]
    NoQuorum,
    #[error("{} holds the volume through copy {:016x}; ask that copy, or revoke the attachment", .0.name, .0.member)]
    Held(Holder),
    #[error("attachment {0} has been revoked")]
    Revoked(u64),
    #[error("attachment {requested} is not the next one; the volume's last is {current}")]
    WrongEpoch { requested: u64, current: u64 },
    #[error("copy {member:016x} on {node} failed: {reason}")]
    Peer { member: MemberId, node: String, reason: String },
    #[error("another operation is in progress: {0}")]
    Busy(&'static str),
    #[error("the snapshot has ended: {0}")]
    SnapshotEnded(String),
    #[error(transparent)]
    Block(#[from] crate::device::IoError),
    /// Repeating the request does not help.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    pub(crate) fn stopped(reason: impl ToString) -> Self {
        Self::Stopped(reason.to_string())
    }
}
