//! Where peers' requests meet this member.

use crate::codec::encode_bytes;
use crate::disk::{Directory, SnapshotDir};
use crate::log::LogStorage;
use crate::member::{Admission, Lease, OwnWrites};
use crate::metrics::{Metrics, Queue};
use crate::peers::receive::Incoming;
use crate::peers::{Append, AppendAnswer, BoxedStream, Identity, Signs};
use crate::raft::Published;
use crate::raft::types::{Command, Raft, TypeConfig, Vote};
use crate::rt::{self, Instant};
use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::raft::{
    AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use parking_lot::RwLock;
use raftsman_proto::v1::{Proposed, ReadIndexResponse, SnapshotChunk, SnapshotFile};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Why a request is not answered.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Refusal {
    /// Not now.
    #[error("{0}")]
    Unavailable(String),
    /// The request is not as it should be.
    #[error("{0}")]
    Invalid(String),
    /// Not from this caller.
    #[error("{0}")]
    Denied(String),
    /// The caller's data is of another lineage ([`crate::lineage`]).
    #[error("{0}")]
    Foreign(String),
    /// The caller was removed from the cluster, for ever.
    #[error("{0}")]
    Removed(String),
    /// What it sent arrived as it sent it, and is damaged.
    #[error("{0}")]
    Damaged(String),
    /// This member could not carry it out.
    #[error("{0}")]
    Failed(String),
}

/// How long the answer to a heartbeat may wait for the disk: less than the leader waits for it.
const PROMPT: Duration = Duration::from_millis(10);

/// Who leads, as a leader says. Raft takes notice only when the disk has it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Heard {
    pub(crate) term: u64,
    pub(crate) leader: u64,
}

fn hear(heard: &watch::Sender<Heard>, signs: &Signs, vote: &Vote) {
    let now = Heard { term: vote.leader_id.term, leader: vote.leader_id.voted_for };
    signs.heard(now.term, now.leader, Instant::now());
    heard.send_if_modified(|before| {
        let newer = now > *before;
        if newer {
            *before = now;
        }
        newer
    });
}

fn invalid(error: impl std::fmt::Display) -> Refusal {
    Refusal::Invalid(error.to_string())
}

fn failed(error: impl std::fmt::Display) -> Refusal {
    Refusal::Failed(error.to_string())
}

/// See the module. Exists before Raft runs and after it ended. Every transport admits whom it may admit, then asks here.
pub(crate) struct Door {
    incoming: Incoming,
    log: RwLock<Option<LogStorage>>,
    raft: RwLock<Option<Raft>>,
    /// Off while this member may have given a lease that it forgot, or has not caught up after the loss of its disk.
    votes: AtomicBool,
    /// This member's disk does not answer.
    stalled: AtomicBool,
    /// Nor has anybody taken over what it leads.
    stuck: watch::Sender<bool>,
    /// The newest leader that has called.
    heard: watch::Sender<Heard>,
    signs: Arc<Signs>,
    /// See [`crate::lineage`].
    lineage: AtomicU64,
    forwarded: Admission,
    /// Given to this member by clients.
    writes: Arc<OwnWrites>,
    published: Arc<Published>,
    lease: Arc<Lease>,
    metrics: Arc<Metrics>,
}

impl Door {
    pub(crate) fn new(
        directory: Arc<Directory>,
        log: LogStorage,
        forwarded: Admission,
        published: Arc<Published>,
        lease: Arc<Lease>,
        metrics: Arc<Metrics>,
        lineage: u64,
    ) -> Self {
        Self {
            incoming: Incoming::new(directory),
            log: RwLock::new(Some(log)),
            raft: RwLock::default(),
            votes: AtomicBool::new(false),
            stalled: AtomicBool::new(false),
            stuck: watch::Sender::new(false),
            heard: watch::Sender::new(Heard::default()),
            signs: Arc::default(),
            lineage: AtomicU64::new(lineage),
            forwarded,
            writes: Arc::default(),
            published,
            lease,
            metrics,
        }
    }

    /// Lets requests through to Raft.
    pub(crate) fn open(&self, raft: Raft, votes: bool) {
        self.votes.store(votes, Ordering::Release);
        *self.raft.write() = Some(raft);
    }

    /// This member may vote from now on.
    pub(crate) fn allow_votes(&self) {
        self.votes.store(true, Ordering::Release);
    }

    /// Whether this member votes, if the membership says that it may.
    pub(crate) fn votes(&self) -> bool {
        self.votes.load(Ordering::Acquire)
    }

    /// Refuses everything from now on and lets go of Raft and the log.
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

    /// The log, until the door is closed.
    pub(crate) fn log(&self) -> Option<LogStorage> {
        self.log.read().clone()
    }

    /// What this member's data belongs to; see [`crate::lineage`].
    pub(crate) fn lineage(&self) -> u64 {
        self.lineage.load(Ordering::Acquire)
    }

    /// A member without data has found what it belongs to.
    pub(crate) fn set_lineage(&self, lineage: u64) {
        self.lineage.store(lineage, Ordering::Release);
    }

    pub(super) fn raft(&self) -> Result<Raft, Refusal> {
        let raft = self.raft.read().clone();
        raft.ok_or_else(|| Refusal::Unavailable("this member is starting or stopping".into()))
    }

    fn voting(&self) -> Result<Raft, Refusal> {
        let raft = self.raft()?;
        if self.votes() {
            Ok(raft)
        } else {
            Err(Refusal::Unavailable("this member has just started or is catching up: it does not vote yet".into()))
        }
    }

    /// Whether this member's disk answers no more.
    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Relaxed)
    }

    /// `stuck`: for so long that this member should neither lead nor take proposals.
    pub(crate) fn set_stalled(&self, stalled: bool, stuck: bool) {
        self.stalled.store(stalled, Ordering::Relaxed);
        self.stuck.send_if_modified(|before| std::mem::replace(before, stuck) != stuck);
    }

    /// Whether this member is stuck, to wait for.
    pub(crate) fn stuck(&self) -> watch::Receiver<bool> {
        self.stuck.subscribe()
    }

    /// The newest leader that has called, to wait for.
    pub(crate) fn heard(&self) -> watch::Receiver<Heard> {
        self.heard.subscribe()
    }

    /// When leaders last gave a sign of life.
    pub(crate) fn signs(&self) -> &Signs {
        &self.signs
    }

    /// This member's disk is so far behind that it should take no proposals.
    pub(crate) fn is_behind(&self) -> bool {
        *self.stuck.borrow() || self.log.read().as_ref().is_some_and(LogStorage::is_behind)
    }

    /// Whether other members wait for writes that they have forwarded.
    pub(crate) fn serves_members(&self) -> bool {
        !self.forwarded.is_idle()
    }

    /// How many more of other members' proposals there is room for, and how many bytes of them.
    pub(crate) fn forwarded_room(&self) -> (usize, usize) {
        self.forwarded.room()
    }

    /// The answers to a stream of entries, in order.
    pub(crate) fn append(
        &self,
        requests: impl Stream<Item = Append> + Send + Unpin + 'static,
    ) -> Result<BoxedStream<Result<AppendAnswer, Refusal>>, Refusal> {
        let raft = self.raft()?;
        let (heard, signs) = (self.heard.clone(), self.signs.clone());
        let requests = requests.inspect(move |request| hear(&heard, &signs, &request.vote));
        Ok(Box::pin(raft.stream_append(requests).map(|answer| answer.map_err(failed))))
    }

    /// Raft answers when everything that came before is on the disk. A leader that is not answered for a lease falls silent, so
    /// a disk that hesitates, where members share it, would cost the leadership: a heartbeat that Raft has taken is answered
    /// before. It says that this member follows, and nothing about the log.
    pub(crate) async fn append_once(&self, request: Append) -> Result<AppendEntriesResponse<TypeConfig>, Refusal> {
        let raft = self.raft()?;
        hear(&self.heard, &self.signs, &request.vote);
        let heartbeat = request.entries.is_empty().then_some(request.vote);
        let mut answered = pin!(raft.append_entries(request));
        if let Some(leader) = heartbeat {
            if let Ok(answer) = rt::timeout(PROMPT, &mut answered).await {
                return answer.map_err(failed);
            }
            // Not by `with_raft_state`, which logs an error whenever the leader has stopped waiting for this answer.
            let (tell, follows) = futures::channel::oneshot::channel();
            let look = move |state: &openraft::RaftState<TypeConfig>| {
                let _ = tell.send(*state.vote_ref() == leader);
            };
            raft.external_request(look).await.map_err(failed)?;
            let follows = follows.await.map_err(failed)?;
            // A refusal waits for no disk: it would be here.
            if let Some(answer) = (&mut answered).now_or_never() {
                return answer.map_err(failed);
            }
            if follows && !self.is_stalled() {
                return Ok(AppendEntriesResponse::Success);
            }
        }
        answered.await.map_err(failed)
    }

    pub(crate) async fn vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, Refusal> {
        self.voting()?.vote(request).await.map_err(failed)
    }

    pub(crate) async fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, Refusal> {
        self.voting()?.pre_vote(request).await.map_err(failed)
    }

    pub(crate) async fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Refusal> {
        self.signs.offered();
        self.voting()?.handle_transfer_leader(request).await.map_err(failed)
    }

    /// What this member has of a snapshot's files.
    pub(crate) async fn snapshot_held(&self, files: Vec<SnapshotFile>) -> Result<Vec<SnapshotFile>, Refusal> {
        self.raft()?;
        self.incoming.held(files).await.map_err(failed)
    }

    /// Takes in a snapshot. A stream that ends before the last chunk installs nothing; the next one goes on from there.
    pub(crate) async fn install_snapshot(
        &self,
        chunks: impl Stream<Item = SnapshotChunk> + Send + Unpin,
    ) -> Result<SnapshotResponse<TypeConfig>, Refusal> {
        let raft = self.raft()?;
        let (described, snapshot, keys) = self.incoming.take(chunks).await.map_err(invalid)?;
        let adopted = self.incoming.adopt(&snapshot.snapshot, keys).await;
        let checked = match adopted {
            Ok(()) => self.incoming.check(&snapshot.snapshot).await,
            failed => failed,
        };
        // Before Raft has it, for which a snapshot that cannot be installed is the end.
        checked.map_err(|error| {
            tracing::warn!(%error, "a damaged snapshot was received: the leader's disk or memory may be failing");
            Refusal::Damaged(format!("the snapshot came damaged: {error}"))
        })?;
        raft.install_full_snapshot(described.vote, snapshot).await.map_err(failed)
    }

    /// The keys that open what this member's own snapshots hold.
    pub(crate) fn keys(&self) -> std::io::Result<Bytes> {
        self.incoming.keys()
    }

    /// Reads all of a snapshot of this member's own, which another member found damaged.
    pub(crate) async fn check_own(&self, snapshot: &SnapshotDir) -> std::io::Result<()> {
        self.incoming.check(snapshot).await
    }

    /// This member follows and needs no snapshot: removes what a transfer left that was broken off.
    pub(crate) async fn tidy(&self) {
        if let Err(error) = self.incoming.tidy().await {
            tracing::warn!(%error, "what is left of a snapshot cannot be removed");
        }
    }

    pub(crate) fn identity(&self) -> Result<Identity, Refusal> {
        let log = self.log.read().clone().ok_or_else(|| Refusal::Unavailable("this member is stopping".into()))?;
        let (last_log, vote) = (log.last_index(), log.vote());
        // Raft has read the log: the newest membership in it.
        let members = self.raft.read().as_ref().map(|raft| raft.metrics().borrow_watched().membership_config.clone());
        if members.is_none() && last_log.is_some_and(|last| last > 0) {
            return Err(Refusal::Unavailable("this member is starting".into()));
        }
        Ok(Identity { last_log, vote, members, lineage: self.lineage() })
    }

    /// Takes another member's encoded transactions, if this one leads.
    pub(crate) async fn propose(&self, txns: Vec<Bytes>) -> Result<Vec<Proposed>, Refusal> {
        let raft = self.raft()?;
        let room = if self.is_behind() { None } else { self.forwarded.admit(txns.iter().map(Bytes::len)) };
        let Some(_room) = room else {
            self.metrics.refuse(Queue::Forwarded, txns.len());
            return Ok(vec![Proposed { overloaded: true, ..Proposed::default() }; txns.len()]);
        };
        let mut proposed = Vec::with_capacity(txns.len());
        // Copied: a part of the network's buffer would keep all of it, for as long as the entry is among the newest in memory.
        let commands: Vec<Command> = txns.iter().map(|txn| Command(Bytes::copy_from_slice(txn))).collect();
        drop(txns);
        let mut written = raft.client_write_many(commands).await.map_err(failed)?;
        while let Some(one) = written.next().await {
            proposed.push(match one {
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

    /// This member is to be removed, as a record at this log index says: answered once it takes no more writes from clients and
    /// knows what became of each that it has taken.
    pub(crate) async fn drain(&self, recorded: u64) -> Result<(), Refusal> {
        self.raft()?;
        self.published.applied.wait(recorded).await;
        self.writes.drain(recorded).await;
        Ok(())
    }

    pub(crate) async fn read_index(&self) -> Result<ReadIndexResponse, Refusal> {
        let raft = self.raft()?;
        if self.lease.held(&raft) {
            let index = self.published.applied.index().unwrap_or(0);
            return Ok(ReadIndexResponse { index, ..ReadIndexResponse::default() });
        }
        self.metrics.read_rounds.fetch_add(1, Ordering::Relaxed);
        Ok(match raft.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((read, _)) => ReadIndexResponse { index: read.index(), ..ReadIndexResponse::default() },
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                ReadIndexResponse { leader: forward.leader_id.unwrap_or(0), error: "not the leader".into(), index: 0 }
            }
            Err(error) => ReadIndexResponse { error: error.to_string(), ..ReadIndexResponse::default() },
        })
    }
}
