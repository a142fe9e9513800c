//! The transport interface between members.

use crate::peers::Window;
use crate::raft::types::{LogId, Member, Membership, TypeConfig, Vote};
use bytes::Bytes;
use futures::Stream;
use futures::future::BoxFuture;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendError, TransferLeaderRequest, TransferLeaderResponse,
    VoteResponse,
};
use raftsman_api::release::OutsideWindow;
use raftsman_proto::v1::{Proposed, ReadIndexResponse, SnapshotChunk, SnapshotFile};
use raftsman_raft::messages::{AppendReply, VoteRequest};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

pub(crate) type BoxedStream<T> = Pin<Box<dyn Stream<Item = T> + Send>>;

/// Entries, or none for a heartbeat.
pub(crate) type Append = AppendEntriesRequest<TypeConfig>;

/// A follower's response to one [`Append`] of a stream.
pub(crate) type AppendResponse = Result<Option<LogId>, StreamAppendError<TypeConfig>>;

/// Why a request got no response. It may or may not have been executed.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum PeerError {
    /// The peer is unreachable or not serving; an immediate retry is pointless.
    #[error("{0}")]
    Unreachable(String),
    /// This member was removed from the cluster.
    #[error("{0}")]
    Removed(String),
    /// The peer found the data corrupt, although it arrived as sent.
    #[error("{0}")]
    Corrupt(String),
    /// The peer runs, but its release cannot share a cluster with this one.
    #[error(transparent)]
    TooOld(OutsideWindow),
    /// The request failed in another way.
    #[error("{0}")]
    Broken(String),
}

/// A member's view of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerIdentity {
    /// Index of its newest log entry; 0 is the membership that a cluster begins with.
    pub(crate) last_log: Option<u64>,
    pub(crate) vote: Option<Vote>,
    /// The newest membership in its log; `None` while it has none.
    pub(crate) members: Option<Arc<Membership>>,
    /// See [`crate::lineage`].
    pub(crate) lineage: u64,
    /// The epoch of its data.
    pub(crate) epoch: u64,
    /// While it has a quorum: when its process first had one, in Unix milliseconds.
    pub(crate) quorum_since: Option<u64>,
    /// The responder is not the member that was asked, but has its address. What it knows is valid, but it must not be
    /// counted as that member.
    pub(crate) is_other_member: bool,
}

/// Provides clients for the other members.
pub(crate) trait Transport: Send + Sync {
    /// Returns the client for a member at its current address.
    ///
    /// # Errors
    ///
    /// The member's name or address is invalid.
    fn peer(&self, id: u64, member: &Member) -> Result<Arc<dyn Peer>, PeerError>;

    /// Whether the member's host refuses a new connection, as it does once the member's process has exited. May not
    /// complete if the host does not respond.
    fn refuses_connections<'a>(&'a self, id: u64, member: &'a Member) -> BoxFuture<'a, bool>;

    /// Sets the lineage sent with all further requests. Members of another lineage reject them.
    fn set_lineage(&self, _lineage: u64) {}

    /// Lets requests reach the members that run the oldest supported release. Until then, those answer only `identity`.
    fn set_window(&self, _window: Arc<Window>) {}

    /// Notified when a member rejects a Raft RPC, possibly for its lineage.
    fn rejections(&self) -> Option<&Notify> {
        None
    }
}

/// A client for one member. Any request may be lost, delayed, or executed without a response; `timeout` bounds the
/// wait.
#[async_trait::async_trait]
pub(crate) trait Peer: Send + Sync {
    /// Pipelined log replication; responses are in request order.
    async fn append(
        &self,
        requests: BoxedStream<Append>,
    ) -> Result<BoxedStream<Result<AppendResponse, PeerError>>, PeerError>;

    /// One append outside log replication: a heartbeat.
    async fn append_once(&self, request: Append, timeout: Duration) -> Result<AppendReply, PeerError>;

    async fn vote(&self, request: VoteRequest, timeout: Duration) -> Result<VoteResponse<TypeConfig>, PeerError>;

    /// Asks whether the vote would be granted, without changing any state.
    async fn pre_vote(&self, request: VoteRequest, timeout: Duration) -> Result<VoteResponse<TypeConfig>, PeerError>;

    async fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
        timeout: Duration,
    ) -> Result<TransferLeaderResponse<TypeConfig>, PeerError>;

    /// Asks what the peer has of a snapshot's files from an interrupted attempt.
    async fn received_snapshot_files(
        &self,
        _files: Vec<SnapshotFile>,
        _timeout: Duration,
    ) -> Result<Vec<SnapshotFile>, PeerError> {
        Ok(Vec::new())
    }

    /// A snapshot in chunks; see [`super::send::snapshot`].
    async fn install_snapshot(
        &self,
        chunks: BoxedStream<SnapshotChunk>,
    ) -> Result<SnapshotResponse<TypeConfig>, PeerError>;

    /// Asks what the peer knows of the cluster, on behalf of `member`, whose disk is empty.
    async fn identity(&self, member: u64, timeout: Duration) -> Result<PeerIdentity, PeerError>;

    /// Forwards encoded transactions to the leader, and returns their results in order.
    async fn propose(&self, txns: Vec<Bytes>, timeout: Duration) -> Result<Vec<Proposed>, PeerError>;

    /// Drains the peer for the removal recorded at `removal_index`. It stops accepting client writes, and responds once
    /// it knows the outcome of all accepted ones.
    async fn drain(&self, removal_index: u64, timeout: Duration) -> Result<(), PeerError>;

    /// Asks the leader for a log index that, once applied, makes a read linearizable.
    async fn read_index(&self, timeout: Duration) -> Result<ReadIndexResponse, PeerError>;
}
