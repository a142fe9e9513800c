//! The replicated state besides the image, and the operations on it. Pure.

use crate::device::BLOCK_SIZE;
use crate::types::{Command, LogId, MemberId, Membership};
use bytes::Bytes;
use raftsman_raft::codec;
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Range;
use std::time::Duration;

/// Who has the volume attached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    pub name: String,
    pub member: MemberId,
    /// See [`crate::Claim::grace`].
    pub grace: Duration,
    /// It can write no more, but its lease may still run.
    pub revoked: bool,
}

/// What a log entry does. Applying an operation twice in a row has the effect of applying it once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Operation {
    /// Does nothing. Whoever has applied it has applied everything that was committed before.
    Barrier,
    /// The data follows the encoded operation.
    Write {
        epoch: u64,
        blocks: Range<u64>,
    },
    Discard {
        epoch: u64,
        blocks: Range<u64>,
    },
    Attach {
        epoch: u64,
        holder: Holder,
    },
    Revoke {
        epoch: u64,
    },
    /// The holder has stopped, or its lease has run out.
    Release {
        epoch: u64,
    },
    Expand {
        size: u64,
    },
    /// Each copy verifies these blocks, and keeps the result for the scrub.
    Digest {
        blocks: Range<u64>,
    },
}

impl Operation {
    pub(crate) fn encode(&self, data: &[u8]) -> io::Result<Command> {
        Ok(Command([&codec::encode(self)?, data].concat().into()))
    }

    pub(crate) fn decode(Command(bytes): &Command) -> io::Result<(Self, Bytes)> {
        let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, format!("invalid entry: {reason}"));
        let (operation, data) = codec::decode_prefix(bytes).map_err(|error| invalid(error.to_string()))?;

        let blocks = match &operation {
            Self::Write { blocks, .. } => blocks.end.saturating_sub(blocks.start),
            _ => 0,
        };
        if blocks.checked_mul(BLOCK_SIZE) != Some(data.len() as u64) {
            return Err(invalid(format!("{operation:?} with {} bytes", data.len())));
        }

        Ok((operation, bytes.slice_ref(data)))
    }
}

/// The result of an entry, and the attachment after it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) log_id: LogId,
    pub(crate) accepted: bool,
    pub(crate) epoch: u64,
    pub(crate) holder: Option<Holder>,
}

/// The state as of the entry `applied`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: Membership,
    pub(crate) size: u64,
    /// The number of the latest attachment.
    pub(crate) epoch: u64,
    pub(crate) holder: Option<Holder>,
}

impl Group {
    /// No entry has the index 0.
    pub(crate) fn applied_index(&self) -> u64 {
        self.applied.map_or(0, |applied| applied.index())
    }

    /// The newest epoch that can write no more.
    pub(crate) fn ended_epoch(&self) -> u64 {
        self.epoch.saturating_sub(u64::from(self.is_attached(self.epoch)))
    }

    fn is_attached(&self, epoch: u64) -> bool {
        epoch == self.epoch && self.holder.as_ref().is_some_and(|holder| !holder.revoked)
    }

    fn is_next(&self, epoch: u64) -> bool {
        self.holder.is_none() && epoch == self.epoch + 1
    }

    fn contains(&self, blocks: &Range<u64>) -> bool {
        blocks.start < blocks.end && blocks.end <= self.size / BLOCK_SIZE
    }

    pub(crate) fn accepts_write(&self, epoch: u64, blocks: &Range<u64>) -> bool {
        self.is_attached(epoch) && self.contains(blocks)
    }

    pub(crate) fn outcome(&self, log_id: LogId, accepted: bool) -> Outcome {
        Outcome { log_id, accepted, epoch: self.epoch, holder: self.holder.clone() }
    }

    /// Returns whether the operation is accepted. One that is not changes nothing, not even the image.
    pub(crate) fn apply(&mut self, operation: &Operation) -> bool {
        match operation {
            Operation::Barrier => true,
            Operation::Write { epoch, blocks } | Operation::Discard { epoch, blocks } => {
                self.accepts_write(*epoch, blocks)
            }
            Operation::Digest { blocks } => self.contains(blocks),
            Operation::Attach { epoch, holder } => {
                if self.is_next(*epoch) {
                    self.epoch = *epoch;
                    self.holder = Some(holder.clone());
                }
                self.is_attached(*epoch) && self.holder.as_ref() == Some(holder)
            }
            Operation::Revoke { epoch } => {
                // An attachment that was ordered but has not arrived must never begin.
                if self.is_next(*epoch) {
                    self.epoch = *epoch;
                }
                if let Some(holder) = self.holder.as_mut().filter(|_| *epoch == self.epoch) {
                    holder.revoked = true;
                }
                *epoch <= self.epoch
            }
            Operation::Release { epoch } => {
                if *epoch == self.epoch {
                    self.holder = None;
                }
                *epoch <= self.epoch
            }
            Operation::Expand { size } => {
                self.size = self.size.max(*size);
                true
            }
        }
    }
}
