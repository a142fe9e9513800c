//! The messages between nodes, and the [`Transport`] that carries them.
//!
//! A request is a version byte and a [`Message`]. Its response is a `Result<T, String>`, where each request names its
//! `T`. The encoding is positional: variants and fields keep their order.

use crate::device::BLOCK_SIZE;
use crate::group::{Group, Operation};
use crate::image::Extent;
use crate::types::{CopyId, LogId, MemberId, Node, TypeConfig, Vote};
use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use raftsman_raft::codec;
use raftsman_raft::messages::VoteRequest;
use raftsman_raft::rt::{self, Instant};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;

const VERSION: u8 = 1;

/// Delivers requests to [`crate::Host::handle`] on other nodes, and authenticates both ends.
///
/// Requests may be lost, delayed or reordered; replication is fastest if those of one lane arrive in the order in which
/// their calls were first polled. The caller bounds the wait by dropping the call.
#[async_trait::async_trait]
pub trait Transport: Send + Sync + 'static {
    async fn call(&self, to: &Node, lane: Lane, request: Bytes) -> io::Result<Bytes>;

    /// When the lane last showed that it works. Only a transport that never loses a single request may report this,
    /// because calls then wait for as long as it keeps changing.
    fn last_progress(&self, _to: &Node, _lane: Lane) -> Option<Instant> {
        None
    }
}

/// Gives up once the lane has made no progress for `timeout`.
///
/// A request may wait behind megabytes of writes, also those of other volumes. With a fixed deadline, a slow link or a busy
/// CPU would make each append fail and be sent again, so that none ever completes.
pub(crate) async fn call_until_stalled(
    transport: &dyn Transport,
    to: &Node,
    lane: Lane,
    request: Bytes,
    timeout: Duration,
) -> io::Result<Bytes> {
    let mut call = transport.call(to, lane, request);
    let mut since = Instant::now();

    loop {
        let elapsed = match rt::timeout_at(since + timeout, &mut call).await {
            Ok(result) => return result,
            Err(elapsed) => elapsed,
        };

        since = transport.last_progress(to, lane).filter(|at| *at > since).ok_or_else(|| io::Error::other(elapsed))?;
    }
}

/// Requests of one lane should not wait behind those of the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    Data,
    Lease,
}

/// Whether the peer that sent a request may reach the volume of this name. It is asked for every request.
pub type Access = dyn Fn(&str) -> bool + Send + Sync;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Address {
    pub(crate) volume: String,
    pub(crate) copy: CopyId,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Message {
    Copy(Address, Box<Request>),
    /// Renews the leases of these epochs. Response: `Vec<Grant>`.
    Renew(Vec<(Address, u64)>),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Response: `AppendReply`.
    Append(AppendEntriesRequest<TypeConfig>),
    /// Response: `VoteResponse`.
    Vote(VoteRequest),
    /// Response: [`Probe`].
    Probe,
    /// One attempt to commit, which may be passed on `hops` times. Response: `Option<Outcome>`.
    Propose { operation: Operation, hops: u8, round: u32 },
    /// Response: `Result<Started, Vote>`, with a higher vote as the error.
    BeginTransfer(Offer),
    /// Response: the `Duration` for which the sender must pause, to keep to the receiver's background rate.
    Pieces(Pieces),
    /// `group` is absent if the receiver needed nothing. Response: the receiver's `Vote`.
    EndTransfer { token: u64, last: LogId, group: Option<Group> },
    /// Response: `(Option<LogId>, Extent)`, the block as of an entry at or after this one.
    ReadBlock { block: u64, after: Option<LogId> },
    /// Response: `Digest`.
    Digest(LogId),
    /// Response: whether one of the sources has supplied the block.
    Repair { block: u64, sources: Vec<MemberId> },
    /// Response: `Result<(), String>`, with a lack of space as the error.
    Reserve { size: u64 },
    /// Response: the `Duration` since the receiver last renewed a lease.
    EndLease { epoch: u64 },
    /// The receiver has lost entries, and must never serve again. Response: `()`.
    Retire,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Grant {
    Granted,
    Revoked,
    Unavailable,
}

/// A copy's state.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(crate) term: u64,
    pub(crate) is_leader: bool,
    pub(crate) last: Option<LogId>,
    pub(crate) applied: Option<LogId>,
    pub(crate) is_settled: bool,
    pub(crate) ended_epoch: u64,
    pub(crate) rebuild: Option<Progress>,
    pub(crate) repaired_blocks: u64,
}

/// How far a rebuild is. The total grows with the writes during it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub sent_bytes: u64,
    pub total_bytes: u64,
}

/// What a transfer has brought so far: the first `chunks` chunks have every change up to the entry at `index`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub(crate) chunks: u64,
    pub(crate) index: u64,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Offer {
    pub(crate) vote: Vote,
    /// The receiver must reach this entry.
    pub(crate) needed: LogId,
    /// The index up to which the sender has applied.
    pub(crate) applied: u64,
    pub(crate) chunk_blocks: u64,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Started {
    pub(crate) token: u64,
    pub(crate) applied: Option<LogId>,
    /// What earlier transfers have brought.
    pub(crate) cursor: Cursor,
}

impl Started {
    /// The index up to which the receiver has every change of a chunk.
    pub(crate) fn known_index(&self, chunk: u64) -> u64 {
        let applied = self.applied.map_or(0, |applied| applied.index());
        if chunk < self.cursor.chunks { applied.max(self.cursor.index) } else { applied }
    }
}

/// Blocks of one chunk, and that chunk's version.
#[derive(Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) version: u64,
    pub(crate) extent: Extent,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Pieces {
    pub(crate) token: u64,
    /// The volume's size, which may have grown during the transfer.
    pub(crate) size: u64,
    pub(crate) progress: Progress,
    /// Covers only pieces that the receiver has acknowledged.
    pub(crate) cursor: Cursor,
    /// Whether they count against the background rate.
    pub(crate) is_throttled: bool,
    pub(crate) pieces: Vec<Piece>,
}

impl Pieces {
    /// The work of sending or storing them, in bytes. Holes take next to none.
    pub(crate) fn cost(&self) -> u64 {
        self.pieces.iter().map(|piece| BLOCK_SIZE.max(piece.extent.data.len() as u64)).sum()
    }

    pub(crate) fn is_well_formed(&self) -> bool {
        let fits = |extent: &Extent| extent.is_well_formed() && extent.blocks().end <= self.size / BLOCK_SIZE;
        crate::options::validate_size(self.size).is_ok() && self.pieces.iter().all(|piece| fits(&piece.extent))
    }
}

impl Message {
    pub(crate) fn decode(request: &[u8]) -> Result<Self, String> {
        match codec::decode_first::<u8>(request) {
            Ok(VERSION) => codec::decode(&request[1..]).map_err(|error| error.to_string()),
            _ => Err(format!("this node speaks only version {VERSION} of the volumes' protocol")),
        }
    }

    pub(crate) async fn send<T: DeserializeOwned>(
        self,
        transport: &dyn Transport,
        to: &Node,
        timeout: Duration,
    ) -> Result<T, String> {
        let response = self.exchange(transport, to, timeout).await.map_err(|error| error.to_string())?;
        codec::decode(&response).map_err(|error| error.to_string())?
    }

    async fn exchange(self, transport: &dyn Transport, to: &Node, timeout: Duration) -> io::Result<Bytes> {
        let lane = if matches!(self, Self::Renew(_)) { Lane::Lease } else { Lane::Data };
        let request = codec::encode_bytes(&(VERSION, self))?;

        call_until_stalled(transport, to, lane, request, timeout).await
    }
}

pub(crate) fn success<T: Serialize>(value: &T) -> Bytes {
    codec::encode_bytes(&Ok::<_, String>(value)).unwrap_or_else(|error| failure(&error.to_string()))
}

pub(crate) fn failure(reason: &str) -> Bytes {
    // Encoding text cannot fail, and an empty response would be an error too.
    codec::encode_bytes(&Err::<(), _>(reason)).unwrap_or_default()
}
