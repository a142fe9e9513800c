//! Handles requests from peers, independently of the transport.

use crate::codec::encode_bytes;
use crate::disk::{DataDir, SnapshotDir};
use crate::log::LogStorage;
use crate::member::{Admission, Capacity, Lease, OwnWrites};
use crate::metrics::{Metrics, Queue};
use crate::peers::receive::{ReceivedSnapshot, SnapshotReceiver};
use crate::peers::{Append, AppendResponse, BoxedStream, ForeignCallers, LeaderContacts, PeerIdentity, Window};
use crate::raft::Published;
use crate::raft::types::{Command, Raft, TypeConfig, Vote};
use crate::rt::{self, Instant};
use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteResponse, WriteOption};
use parking_lot::RwLock;
use raftsman_proto::v1::{Proposed, ReadIndexResponse, SnapshotChunk, SnapshotFile};
use raftsman_raft::messages::{AppendReply, VoteRequest};
use std::error::Error;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Why a peer's request was rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandlerError {
    /// Temporarily unavailable.
    #[error("{0}")]
    Unavailable(String),
    /// A snapshot could not be received.
    #[error(transparent)]
    Invalid(io::Error),
    #[error("{0}")]
    Denied(String),
    /// The caller's data is of another lineage ([`crate::lineage`]).
    #[error("{0}")]
    LineageMismatch(String),
    /// The caller was permanently removed from the cluster.
    #[error("{0}")]
    Removed(String),
    /// A snapshot arrived as sent, but is corrupt.
    #[error("the snapshot came damaged: {0}")]
    Corrupt(#[source] io::Error),
    /// This member failed to execute the request.
    #[error(transparent)]
    Failed(Box<dyn Error + Send + Sync>),
}

/// How long a heartbeat response may wait for the disk; shorter than the leader's timeout for it.
const HEARTBEAT_DISK_TIMEOUT: Duration = Duration::from_millis(10);

/// The leader named in incoming requests. Raft itself reports it only once the vote is on disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AnnouncedLeader {
    pub(crate) term: u64,
    pub(crate) leader: u64,
}

fn observe_leader(announced_leader: &watch::Sender<AnnouncedLeader>, contacts: &LeaderContacts, vote: &Vote) {
    let announced = AnnouncedLeader { term: vote.leader_id.term, leader: vote.leader_id.voted_for };
    contacts.record(announced.term, announced.leader, Instant::now());
    announced_leader.send_if_modified(|before| {
        let newer = announced > *before;
        if newer {
            *before = announced;
        }
        newer
    });
}

fn failed(error: impl Error + Send + Sync + 'static) -> HandlerError {
    HandlerError::Failed(Box::new(error))
}

/// Exists before Raft starts and after it stops. Each transport authorizes the caller, then calls this handler.
pub(crate) struct PeerHandler {
    incoming: SnapshotReceiver,
    log: RwLock<Option<LogStorage>>,
    raft: RwLock<Option<Raft>>,
    /// False while this member may have granted a lease that it has forgotten, or has not caught up after losing its
    /// disk.
    can_vote: watch::Sender<bool>,
    /// The local disk is stalled.
    stalled: AtomicBool,
    /// The disk is stalled, and no other member has taken over leadership.
    stuck: watch::Sender<bool>,
    /// The newest leader that has sent a request.
    announced_leader: watch::Sender<AnnouncedLeader>,
    contacts: Arc<LeaderContacts>,
    /// See [`crate::lineage`].
    lineage: AtomicU64,
    pub(crate) foreign_callers: ForeignCallers,
    pub(crate) window: Arc<Window>,
    /// See [`PeerIdentity::quorum_since`].
    pub(crate) quorum_since: RwLock<Option<u64>>,
    forwarded: Admission,
    /// Client writes in flight on this member.
    writes: Arc<OwnWrites>,
    published: Arc<Published>,
    lease: Arc<Lease>,
    /// The highest commit index that this member has sent to another.
    sent_commit: AtomicU64,
    metrics: Arc<Metrics>,
}

impl PeerHandler {
    pub(crate) fn new(
        directory: Arc<DataDir>,
        log: LogStorage,
        forwarded: Admission,
        published: Arc<Published>,
        lease: Arc<Lease>,
        metrics: Arc<Metrics>,
        lineage: u64,
    ) -> Self {
        Self {
            incoming: SnapshotReceiver::new(directory),
            log: RwLock::new(Some(log)),
            raft: RwLock::default(),
            can_vote: watch::Sender::new(false),
            stalled: AtomicBool::new(false),
            stuck: watch::Sender::new(false),
            announced_leader: watch::Sender::new(AnnouncedLeader::default()),
            contacts: Arc::default(),
            lineage: AtomicU64::new(lineage),
            foreign_callers: ForeignCallers::default(),
            window: Arc::new(Window::new(published.clone())),
            quorum_since: RwLock::default(),
            sent_commit: AtomicU64::new(0),
            forwarded,
            writes: Arc::default(),
            published,
            lease,
            metrics,
        }
    }

    /// Starts passing requests to Raft.
    pub(crate) fn open(&self, raft: Raft, can_vote: bool) {
        self.can_vote.send_replace(can_vote);
        *self.raft.write() = Some(raft);
    }

    pub(crate) fn allow_votes(&self) {
        self.can_vote.send_replace(true);
    }

    /// Whether this member votes, if the membership says that it may.
    pub(crate) fn can_vote(&self) -> bool {
        *self.can_vote.borrow()
    }

    pub(crate) fn watch_can_vote(&self) -> watch::Receiver<bool> {
        self.can_vote.subscribe()
    }

    /// Rejects all further requests and releases Raft and the log.
    pub(crate) fn close(&self) {
        self.raft.write().take();
        self.log.write().take();
    }

    pub(crate) fn writes(&self) -> Arc<OwnWrites> {
        self.writes.clone()
    }

    pub(super) fn published(&self) -> &Published {
        &self.published
    }

    /// The log; `None` after [`Self::close`].
    pub(crate) fn log(&self) -> Option<LogStorage> {
        self.log.read().clone()
    }

    /// The lineage of this member's data; see [`crate::lineage`].
    pub(crate) fn lineage(&self) -> u64 {
        self.lineage.load(Ordering::Acquire)
    }

    /// Sets the lineage that an empty member found during bootstrap.
    pub(crate) fn set_lineage(&self, lineage: u64) {
        self.lineage.store(lineage, Ordering::Release);
    }

    pub(super) fn raft(&self) -> Result<Raft, HandlerError> {
        let raft = self.raft.read().clone();
        raft.ok_or_else(|| HandlerError::Unavailable("this member is starting or stopping".into()))
    }

    fn voting(&self) -> Result<Raft, HandlerError> {
        let raft = self.raft()?;
        if self.can_vote() {
            Ok(raft)
        } else {
            Err(HandlerError::Unavailable(
                "this member has just started or is catching up, and does not vote yet".into(),
            ))
        }
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Relaxed)
    }

    /// `stuck` means stalled for so long that this member should neither lead nor accept proposals.
    pub(crate) fn set_stalled(&self, stalled: bool, stuck: bool) {
        self.stalled.store(stalled, Ordering::Relaxed);
        self.stuck.send_if_modified(|before| std::mem::replace(before, stuck) != stuck);
    }

    /// Watches whether this member is stuck.
    pub(crate) fn stuck(&self) -> watch::Receiver<bool> {
        self.stuck.subscribe()
    }

    /// Watches the newest leader that has sent a request.
    pub(crate) fn announced_leader(&self) -> watch::Receiver<AnnouncedLeader> {
        self.announced_leader.subscribe()
    }

    /// When leaders were last heard from.
    pub(crate) fn contacts(&self) -> &Arc<LeaderContacts> {
        &self.contacts
    }

    /// Whether the disk is so far behind that proposals should be rejected.
    pub(crate) fn is_behind(&self) -> bool {
        *self.stuck.borrow() || self.log.read().as_ref().is_some_and(LogStorage::is_behind)
    }

    /// Whether other members wait for writes that they have forwarded.
    pub(crate) fn has_forwarded_writes(&self) -> bool {
        !self.forwarded.is_idle()
    }

    /// Remaining capacity for forwarded proposals.
    pub(crate) fn forwarded_capacity(&self) -> Capacity {
        self.forwarded.available()
    }

    /// Handles a stream of AppendEntries requests; responses are in order.
    pub(crate) fn append(
        &self,
        requests: impl Stream<Item = Append> + Send + Unpin + 'static,
    ) -> Result<BoxedStream<Result<AppendResponse, HandlerError>>, HandlerError> {
        let raft = self.raft()?;
        let announced_leader = self.announced_leader.clone();
        let contacts = self.contacts.clone();
        let requests = requests.inspect(move |request| observe_leader(&announced_leader, &contacts, &request.vote));
        Ok(Box::pin(raft.stream_append(requests).map(|response| Ok(response.map_err(failed)?.map_err(Into::into)))))
    }

    /// Handles one AppendEntries request. A member whose disk is stalled acknowledges none, so that the leader counts it as
    /// unresponsive and does not choose it as its successor.
    pub(crate) async fn append_once(&self, request: Append) -> Result<AppendReply, HandlerError> {
        match self.pass_append(request).await? {
            AppendReply::Success if self.is_stalled() => Err(HandlerError::Unavailable("the disk is stalled".into())),
            reply => Ok(reply),
        }
    }

    /// Raft's response may wait for earlier writes to reach the disk. A leader without responses for a lease period stops
    /// sending, so a brief stall of a shared disk would cost it the leadership. A heartbeat that Raft has accepted is
    /// therefore acknowledged early. That response says that this member follows, and nothing about its log.
    async fn pass_append(&self, request: Append) -> Result<AppendReply, HandlerError> {
        let raft = self.raft()?;
        observe_leader(&self.announced_leader, &self.contacts, &request.vote);
        self.contacts.notify_heartbeat();

        let heartbeat = request.entries.is_empty().then_some(request.vote);
        let mut pending = pin!(raft.append_entries(request).map(|result| result.map(AppendReply::from_result)));
        if let Some(leader) = heartbeat {
            if let Ok(response) = rt::timeout(HEARTBEAT_DISK_TIMEOUT, &mut pending).await {
                return response.map_err(failed);
            }
            // Not `with_raft_state`, which logs an error whenever the leader has stopped waiting for this response.
            let (sender, follows) = futures::channel::oneshot::channel();
            let check = move |state: &openraft::RaftState<TypeConfig>| {
                let _ = sender.send(*state.vote_ref() == leader);
            };
            raft.external_request(check).await.map_err(failed)?;
            let follows = follows.await.map_err(failed)?;
            // A rejection does not wait for the disk, so it would be ready by now.
            if let Some(response) = (&mut pending).now_or_never() {
                return response.map_err(failed);
            }
            if follows {
                return Ok(AppendReply::Success);
            }
        }
        pending.await.map_err(failed)
    }

    pub(crate) async fn vote(&self, request: VoteRequest) -> Result<VoteResponse<TypeConfig>, HandlerError> {
        let raft = self.voting()?;
        let request = request.addressed_to(&raft).await.map_err(failed)?;
        raft.vote(request).await.map_err(failed)
    }

    pub(crate) async fn pre_vote(&self, request: VoteRequest) -> Result<VoteResponse<TypeConfig>, HandlerError> {
        let raft = self.voting()?;
        let request = request.addressed_to(&raft).await.map_err(failed)?;
        raft.pre_vote(request).await.map_err(failed)
    }

    pub(crate) async fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, HandlerError> {
        self.contacts.record_transfer();
        self.voting()?.handle_transfer_leader(request).await.map_err(failed)
    }

    /// Returns how much of a snapshot's files this member already has.
    pub(crate) async fn received_snapshot_files(
        &self,
        files: Vec<SnapshotFile>,
    ) -> Result<Vec<SnapshotFile>, HandlerError> {
        self.raft()?;
        self.incoming.received(files).await.map_err(failed)
    }

    /// Receives and installs a snapshot. A stream that ends early installs nothing; the next one resumes from there.
    pub(crate) async fn install_snapshot(
        &self,
        chunks: impl Stream<Item = SnapshotChunk> + Send + Unpin,
    ) -> Result<SnapshotResponse<TypeConfig>, HandlerError> {
        let raft = self.raft()?;
        let ReceivedSnapshot { header, snapshot, keys } =
            self.incoming.receive(chunks).await.map_err(HandlerError::Invalid)?;

        let adopted = self.incoming.adopt(&snapshot.snapshot, keys).await;
        let checked = match adopted {
            Ok(()) => self.incoming.verify(&snapshot.snapshot).await,
            failed => failed,
        };

        // Verify before passing it to Raft, for which a failed install is fatal.
        checked.map_err(|error| {
            tracing::warn!(%error, "a damaged snapshot was received: the leader's disk or memory may be failing");
            HandlerError::Corrupt(error)
        })?;

        raft.install_full_snapshot(header.vote, snapshot).await.map_err(failed)
    }

    /// The keys that decrypt this member's snapshots.
    pub(crate) fn keys(&self) -> io::Result<Bytes> {
        self.incoming.keys()
    }

    /// Verifies a local snapshot that another member reported as corrupt.
    pub(crate) async fn verify_own_snapshot(&self, snapshot: &SnapshotDir) -> io::Result<()> {
        self.incoming.verify(snapshot).await
    }

    /// Removes the leftovers of an interrupted transfer. Called once this member has caught up.
    pub(crate) async fn remove_partial_snapshot(&self) {
        if let Err(error) = self.incoming.remove_stale().await {
            tracing::warn!(%error, "failed to remove a partial snapshot");
        }
    }

    pub(crate) fn identity(&self) -> Result<PeerIdentity, HandlerError> {
        let log = self.log.read().clone().ok_or_else(|| HandlerError::Unavailable("this member is stopping".into()))?;
        let last_log = log.last_index();
        let vote = log.vote();
        // The newest membership in the log is known only once Raft has read it.
        let members = self.raft.read().as_ref().map(|raft| raft.metrics().borrow_watched().membership_config.clone());
        if members.is_none() && last_log.is_some_and(|last| last > 0) {
            return Err(HandlerError::Unavailable("this member is starting".into()));
        }

        let epoch = self.published.view().epoch();
        let quorum_since = *self.quorum_since.read();
        Ok(PeerIdentity {
            last_log,
            vote,
            members,
            epoch,
            quorum_since,
            lineage: self.lineage(),
            is_other_member: false,
        })
    }

    /// Proposes another member's encoded transactions, if this member leads.
    pub(crate) async fn propose(&self, txns: Vec<Bytes>) -> Result<Vec<Proposed>, HandlerError> {
        let raft = self.raft()?;
        let permit = if self.is_behind() { None } else { self.forwarded.admit(txns.iter().map(Bytes::len)) };
        let Some(_permit) = permit else {
            self.metrics.record_rejected(Queue::Forwarded, txns.len());
            return Ok(vec![Proposed { overloaded: true, ..Proposed::default() }; txns.len()]);
        };

        let mut proposed = Vec::with_capacity(txns.len());
        // Copy, because a slice would keep the whole network buffer alive as long as the entry is cached.
        let commands: Vec<Command> = txns.iter().map(|txn| Command(Bytes::copy_from_slice(txn))).collect();
        drop(txns);

        let mut written = raft.client_write_many(commands, WriteOption::default()).await.map_err(failed)?;
        while let Some(result) = written.next().await {
            proposed.push(match result {
                Ok(Ok(written)) => Proposed {
                    outcome: encode_bytes(&written.response).map_err(failed)?,
                    index: written.log_id.index(),
                    ..Proposed::default()
                },
                Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
                    Proposed { leader: forward.leader_id.unwrap_or(0), ..Proposed::default() }
                }
                Ok(Err(error)) => Proposed { error: error.to_string(), ..Proposed::default() },
                Err(fatal) => Proposed { error: fatal.to_string(), ..Proposed::default() },
            });
        }

        Ok(proposed)
    }

    /// Drains this member for the removal recorded at `removal_index`. Returns once it accepts no more client writes
    /// and knows the outcome of all accepted ones.
    pub(crate) async fn drain(&self, removal_index: u64) -> Result<(), HandlerError> {
        self.raft()?;
        self.published.applied.wait(removal_index).await;
        self.writes.drain(removal_index).await;
        Ok(())
    }

    /// Must precede the sending of a commit index: Raft passes it to its replication tasks before it reports it to the
    /// log or in its metrics.
    pub(crate) fn record_sent_commit(&self, committed: Option<crate::raft::types::LogId>) {
        self.sent_commit.fetch_max(committed.map_or(0, |id| id.index()), Ordering::AcqRel);
    }

    /// The highest index that any member can have applied, while this one holds the lease. A follower may apply an
    /// entry, and show it to a reader, before the leader does.
    pub(crate) fn lease_read_index(&self, raft: &Raft) -> Option<u64> {
        if !self.lease.is_held(raft) {
            return None;
        }

        let sent = self.sent_commit.load(Ordering::Acquire);
        let saved = self.log.read().as_ref()?.committed_index()?;

        Some(saved.max(sent))
    }

    pub(crate) async fn read_index(&self) -> Result<ReadIndexResponse, HandlerError> {
        let raft = self.raft()?;
        if let Some(index) = self.lease_read_index(&raft) {
            return Ok(ReadIndexResponse { index, ..ReadIndexResponse::default() });
        }

        self.metrics.read_rounds.inc();
        Ok(match raft.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((read, _)) => ReadIndexResponse { index: read.index(), ..ReadIndexResponse::default() },
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                ReadIndexResponse { leader: forward.leader_id.unwrap_or(0), error: "not the leader".into(), index: 0 }
            }
            Err(error) => ReadIndexResponse { error: error.to_string(), ..ReadIndexResponse::default() },
        })
    }
}
