//! openraft's `RaftNetworkV2`: sends Raft's RPCs through a [`Transport`].

use crate::disk::SnapshotDir;
use crate::member::Core;
use crate::metrics::Metrics;
use crate::peers::quorum_loss::{HeartbeatGate, reaches_quorum};
use crate::peers::revocable::RevocableStream;
use crate::peers::{Append, AppendResponse, BoxedStream, Peer, PeerError, PeerHandler, Transport, send};
use crate::raft::config::Timing;
use crate::raft::types::{Member, Snapshot, TypeConfig, Vote};
use crate::rt::{self, Instant};
use futures::{Stream, StreamExt, TryFutureExt};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::vote::RaftLeaderId;
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;

type RpcError = RPCError<TypeConfig>;
type Boxed<'s, T> = Pin<Box<dyn Future<Output = T> + Send + 's>>;
type AppendResponses<'s> = Pin<Box<dyn Stream<Item = Result<AppendResult<TypeConfig>, RpcError>> + Send + 's>>;

/// An append stream fails if requests are outstanding and no response arrives for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of outstanding requests per stream. Meanwhile entries accumulate for the next request; a request
/// costs both sides more than its entries.
const MAX_IN_FLIGHT: usize = 2;

/// While entries arrive faster than this, a commit-only request waits briefly for the next entries, which carry the
/// commit index too. That saves a request.
const DENSE_INTERVAL: Duration = Duration::from_millis(2);

/// How long a receiver may take to checksum its part of a snapshot.
const CHECKSUM_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct NetworkFactory {
    transport: Arc<dyn Transport>,
    core: Weak<Core>,
    snapshot_rate: u64,
    started: Instant,
    heartbeat_gate: Arc<Mutex<HeartbeatGate>>,
}

impl NetworkFactory {
    pub(crate) fn new(core: &Arc<Core>) -> Self {
        Self {
            transport: core.transport.clone(),
            core: Arc::downgrade(core),
            snapshot_rate: core.config.snapshot_rate,
            started: Instant::now(),
            heartbeat_gate: Arc::new(Mutex::new(HeartbeatGate::new(Timing::from_profile(core.config.profile)))),
        }
    }

    /// Whether this member is a tiebreaker that still leaves the election to the others.
    fn defers_campaign(&self) -> bool {
        self.core.upgrade().filter(|core| core.config.tiebreaker).is_some_and(|core| {
            let silent_since = core.peer_handler.contacts().last_contact().unwrap_or(self.started);
            silent_since.elapsed() < Timing::from_profile(core.config.profile).tiebreaker_delay()
        })
    }

    /// Whether to send a heartbeat that is due in `term`.
    fn admit_heartbeat(&self, term: u64) -> bool {
        let Some(core) = self.core.upgrade() else { return true };
        let Some(metrics) = core.raft.get().map(|raft| raft.metrics()) else { return true };

        let metrics = metrics.borrow_watched();
        let now = Instant::now();
        let is_sole_voter =
            metrics.membership_config.membership().get_joint_config().iter().flatten().all(|id| *id == metrics.id);
        let acknowledged = if is_sole_voter { Some(now) } else { metrics.last_quorum_acked.map(|at| *at) };

        let mut gate = self.heartbeat_gate.lock();
        if core.uses_idle_heartbeats.load(Ordering::Relaxed) {
            gate.count_idle_interval();
        }
        gate.admit(term, acknowledged, now)
    }

    /// Whether to send a heartbeat that was not admitted. The heartbeat's timeout limits the wait.
    async fn has_quorum_returned(&self) -> bool {
        let is_newly_suspended = self.heartbeat_gate.lock().is_newly_suspended();
        if !is_newly_suspended {
            return false;
        }

        let Some(core) = self.core.upgrade() else { return false };
        let members = core.raft_state.borrow().members.clone();

        reaches_quorum(&*self.transport, core.config.member, &members).await
    }

    fn network(&self, target: u64, node: &Member, traffic: Traffic) -> Network {
        Network { factory: self.clone(), target, node: node.clone(), traffic }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, node: &Member) -> Network {
        self.network(target, node, Traffic::General)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> Network {
        self.network(target, node, Traffic::Heartbeats)
    }
}

/// What Raft sends through a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Traffic {
    Heartbeats,
    /// Entries, snapshots, votes and leadership transfers.
    General,
}

/// Raft's client for one peer.
pub(crate) struct Network {
    factory: NetworkFactory,
    target: u64,
    /// Raft replaces its clients when a member moves.
    node: Member,
    traffic: Traffic,
}

impl Network {
    fn peer(&self) -> Result<Arc<dyn Peer>, RpcError> {
        self.factory.transport.peer(self.target, &self.node).map_err(to_rpc_error)
    }

    async fn append_once(&self, request: Append, timeout: Duration) -> Result<AppendResult<TypeConfig>, RpcError> {
        let is_suspended =
            self.traffic == Traffic::Heartbeats && !self.factory.admit_heartbeat(request.vote.leader_id.term());
        if is_suspended && !self.factory.has_quorum_returned().await {
            return Err(RPCError::Unreachable(Unreachable::from_string("heartbeats are suspended without a quorum")));
        }
        if let Some(core) = self.factory.core.upgrade() {
            core.peer_handler.record_sent_commit(request.leader_commit);
        }

        let previous = request.prev_log_id;
        let last = request.last_log_id();
        let reply = self.peer()?.append_once(request, timeout).await.map_err(|error| self.handle_error(error))?;

        reply.into_result(previous, last).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    /// Converts an error for Raft, and stops this member if the error says that it was removed.
    fn handle_error(&self, error: PeerError) -> RpcError {
        if let Some(core) = self.factory.core.upgrade() {
            core.handle_peer_error(&error);
        }
        to_rpc_error(error)
    }
}

fn to_rpc_error(error: PeerError) -> RpcError {
    match error {
        PeerError::Unreachable(message) | PeerError::Removed(message) => {
            RPCError::Unreachable(Unreachable::from_string(message))
        }
        PeerError::TooOld(error) => RPCError::Unreachable(Unreachable::new(&error)),
        PeerError::Broken(message) | PeerError::Corrupt(message) => {
            RPCError::Network(NetworkError::from_string(message))
        }
    }
}

/// Enforces a request's timeout. Raft waits beyond it, and sends a member no heartbeat while the previous one is pending.
async fn within_ttl<T>(option: &RPCOption, request: impl Future<Output = Result<T, RpcError>>) -> Result<T, RpcError> {
    rt::timeout(option.hard_ttl(), request)
        .await
        .map_err(|elapsed| RPCError::Unreachable(Unreachable::new(&elapsed)))?
}

fn local_error(error: &io::Error) -> RpcError {
    RPCError::Network(NetworkError::new(error))
}

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = SnapshotDir;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        within_ttl(&option, self.append_once(request, option.hard_ttl())).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> Boxed<'s, Result<AppendResponses<'s>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.traffic == Traffic::Heartbeats {
            return stream_append_sequential(self, input, option);
        }

        Box::pin(async move {
            let mut input = input;
            // Raft may end the stream without a request, which is not worth a connection.
            let Some(first) = input.next().await else {
                return Ok(futures::stream::empty().boxed());
            };

            let core = self
                .factory
                .core
                .upgrade()
                .ok_or_else(|| to_rpc_error(PeerError::Unreachable("the store has stopped".into())))?;
            let state = Arc::new(AppendStream::new(&core));

            let input = input.fuse();
            let requests = futures::stream::unfold((Some(first), input, state.clone()), |(first, mut input, state)| {
                async move {
                    // Acquire before building the request, so that it carries the newest entries and commit index.
                    state.window.acquire().await.ok()?.forget();
                    let request = match first {
                        Some(first) => Some(first),
                        None => state.next_request(&mut input).await,
                    };
                    state.record_request(request.is_some());

                    let request = request?;
                    state.peer_handler.record_sent_commit(request.leader_commit);
                    Some((request, (None, input, state)))
                }
            });

            let (handle, requests) = RevocableStream::new(Box::pin(requests));
            let responses = self.peer()?.append(requests).await.map_err(|error| self.handle_error(error))?;
            Ok(response_stream(responses, state, handle))
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let peer = self.peer()?;
        let response = peer.vote(request.into(), option.hard_ttl()).map_err(|error| self.handle_error(error));
        within_ttl(&option, response).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        if self.factory.defers_campaign() {
            return Err(to_rpc_error(PeerError::Unreachable("a tiebreaker lets the others campaign first".into())));
        }

        let peer = self.peer()?;
        let response = peer.pre_vote(request.into(), option.hard_ttl()).map_err(|error| self.handle_error(error));
        within_ttl(&option, response).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let peer = self.peer()?;
        let sent = send_snapshot(&*peer, self.target, &vote, &snapshot, &self.factory);
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = sent => Ok(sent?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        // The receiver may be elected immediately.
        if let Some(core) = self.factory.core.upgrade() {
            core.lease.revoke(request.from_leader().leader_id.term());
        }

        let peer = self.peer()?;
        within_ttl(&option, peer.transfer_leader(request, option.hard_ttl()).map_err(to_rpc_error)).await
    }
}

async fn send_snapshot(
    peer: &dyn Peer,
    target: u64,
    vote: &Vote,
    snapshot: &Snapshot,
    factory: &NetworkFactory,
) -> Result<SnapshotResponse<TypeConfig>, RpcError> {
    let directory = snapshot.snapshot.clone();
    let offered = rt::blocking(move || send::offer(&directory)).await;
    let offered = offered.and_then(|offered| offered).map_err(|error| local_error(&error))?;
    let received = peer.received_snapshot_files(offered.clone(), CHECKSUM_TIMEOUT).await.map_err(to_rpc_error)?;

    let directory = snapshot.snapshot.clone();
    let files = rt::blocking(move || send::resume(&directory, &offered, &received)).await;
    let files = files.and_then(|files| files).map_err(|error| local_error(&error))?;

    // The current keys also decrypt older data, as long as any of it exists.
    let keys =
        factory.core.upgrade().map(|core| core.peer_handler.keys()).transpose().map_err(|error| local_error(&error))?;
    let (chunks, read_error) = send::snapshot(vote, snapshot, files, keys.unwrap_or_default(), factory.snapshot_rate)
        .map_err(|error| local_error(&error))?;
    let response = peer.install_snapshot(chunks).await;

    if let (Err(PeerError::Corrupt(_)), Some(core)) = (&response, factory.core.upgrade()) {
        // In a separate task, because this transfer is cancelled when leadership is lost.
        rt::spawn(verify_snapshot(core, snapshot.snapshot.clone()));
    }

    let result = match read_error.lock().take() {
        None => response.map_err(to_rpc_error),
        Some(error) => Err(local_error(&error)),
    };
    // Earlier failures are not logged: they recur for as long as a member is down.
    result.inspect_err(|error| tracing::warn!(member = target, %error, "failed to send a snapshot; retrying"))
}

/// Verifies a local snapshot that another member reported as corrupt. If it is, resending is pointless and the state on
/// disk, which shares its files, cannot be trusted: this member transfers leadership and stops.
async fn verify_snapshot(core: Arc<Core>, snapshot: SnapshotDir) {
    match core.peer_handler.verify_own_snapshot(&snapshot).await {
        Ok(()) => tracing::info!("this member's snapshot is intact; it was damaged at the receiver"),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            if let Some(raft) = core.raft.get() {
                core.transfer_to_best_voter(raft).await;
            }
            core.alarm.raise("this member's own snapshot is damaged", &error);
        }
        Err(error) => tracing::warn!(%error, "failed to verify this member's snapshot"),
    }
}

/// Tracks how quickly entries arrive from Raft.
#[derive(Default)]
struct ArrivalRate {
    last: Option<Instant>,
    /// The newest entries arrived within [`DENSE_INTERVAL`] of the previous ones.
    dense: bool,
}

impl ArrivalRate {
    fn observe(&mut self, now: Instant) {
        self.dense = self.last.replace(now).is_some_and(|last| now < last + DENSE_INTERVAL);
    }
}

/// The sending state of an append stream.
struct AppendStream {
    /// Permits for further requests.
    window: Semaphore,
    requests: AtomicU64,
    arrivals: Mutex<ArrivalRate>,
    /// No more requests will be sent.
    finished: AtomicBool,
    peer_handler: Arc<PeerHandler>,
    metrics: Arc<Metrics>,
}

impl AppendStream {
    fn new(core: &Core) -> Self {
        Self {
            window: Semaphore::new(MAX_IN_FLIGHT),
            requests: AtomicU64::new(0),
            arrivals: Mutex::default(),
            finished: AtomicBool::new(false),
            peer_handler: core.peer_handler.clone(),
            metrics: core.metrics.clone(),
        }
    }

    /// Returns Raft's next request, merging a commit-only request into the following one where worthwhile.
    async fn next_request(&self, input: &mut (impl Stream<Item = Append> + Unpin)) -> Option<Append> {
        let mut request = input.next().await?;

        // Do not delay the commit index while a follower waits to apply a write that it forwarded.
        if request.entries.is_empty()
            && self.arrivals.lock().dense
            && !self.peer_handler.has_forwarded_writes()
            && let Ok(Some(next)) = rt::timeout(DENSE_INTERVAL / 2, input.next()).await
        {
            request = next;
        }

        if !request.entries.is_empty() {
            self.arrivals.lock().observe(Instant::now());
        }

        Some(request)
    }

    /// Whether no more requests will be sent, and `answered` responses are all that are due.
    fn is_complete(&self, answered: u64) -> bool {
        self.finished.load(Ordering::Relaxed) && self.requests.load(Ordering::Relaxed) <= answered
    }

    /// Records a request, or the end of the requests if `more` is false.
    fn record_request(&self, more: bool) {
        if more {
            self.requests.fetch_add(1, Ordering::Relaxed);
            self.metrics.append_requests.inc();
        } else {
            self.finished.store(true, Ordering::Relaxed);
        }
    }
}

/// Returns the responses of an append stream. It ends with an error if responses are overdue or the peer closes it
/// first, so that Raft backs off instead of spinning against a stopped member. The request stream ends with it.
fn response_stream<'s>(
    responses: BoxedStream<Result<AppendResponse, PeerError>>,
    stream: Arc<AppendStream>,
    requests: RevocableStream<Append>,
) -> AppendResponses<'s> {
    Box::pin(futures::stream::unfold(Some((responses, requests, 0u64)), move |state| {
        let stream = stream.clone();
        async move {
            let (mut responses, requests, answered) = state?;
            loop {
                let before = stream.requests.load(Ordering::Relaxed);
                let item = match rt::timeout(STALL_TIMEOUT, responses.next()).await {
                    Ok(Some(item)) => item.map(|response| response.map_err(Into::into)).map_err(to_rpc_error),
                    Ok(None) if stream.finished.load(Ordering::Relaxed) => return None,
                    Ok(None) => Err(RPCError::Unreachable(Unreachable::from_string("the peer closed the stream"))),
                    // Raft reads a stream to its end even after closing it, and the peer may be gone.
                    Err(_) if before <= answered && stream.is_complete(answered) => return None,
                    Err(_) if before <= answered => continue,
                    Err(_) => Err(RPCError::Unreachable(Unreachable::from_string("no response to appended entries"))),
                };

                stream.window.add_permits(1);
                let next = item.is_ok().then_some((responses, requests, answered + 1));
                return Some((item, next));
            }
        }
    }))
}
