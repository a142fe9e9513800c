//! The simulated client for one member.

use crate::peers::{
    Append, AppendResponse, BoxedStream, Caller, HandlerError, Peer, PeerError, PeerHandler, PeerIdentity, RequestKind,
};
use crate::raft::types::TypeConfig;
use crate::rt::{self, AbortHandle, Instant, spawn_in, true_time};
use crate::sim::network::{Listener, SimNetwork};
use bytes::Bytes;
use futures::StreamExt;
use openraft::raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteResponse};
use raftsman_proto::v1::{Proposed, ReadIndexResponse, SnapshotChunk, SnapshotFile};
use raftsman_raft::messages::{AppendReply, VoteRequest};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

/// A connection on which nothing arrives breaks after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of stream messages in flight.
const STREAM_CAPACITY: usize = 256;

#[derive(Clone)]
pub(crate) struct SimPeer {
    pub(crate) network: Arc<SimNetwork>,
    pub(crate) me: u64,
    pub(crate) to: u64,
    pub(crate) caller: Caller,
    /// The caller's lineage, read at the time of each request.
    pub(crate) lineage: Arc<AtomicU64>,
}

/// How the receiver admits a request.
#[derive(Clone, Copy)]
enum AdmissionKind {
    /// A Raft RPC; the lineages must match.
    Raft,
    /// From a member that does not know the lineage yet.
    Bootstrap,
    /// A request that only the leader serves.
    LeaderOnly,
}

/// Passes a request through the same admission checks as the gRPC transport.
struct Credentials {
    caller: Caller,
    lineage: u64,
    kind: AdmissionKind,
}

impl Credentials {
    fn admit(&self, handler: &PeerHandler) -> Result<(), HandlerError> {
        match self.kind {
            AdmissionKind::Raft => handler.admit_raft(&self.caller, Some(self.lineage)),
            AdmissionKind::Bootstrap => handler.admit(&self.caller, RequestKind::Raft),
            AdmissionKind::LeaderOnly => handler.admit(&self.caller, RequestKind::LeaderOnly),
        }
    }
}

fn to_peer_error(error: HandlerError) -> PeerError {
    match error {
        HandlerError::Removed(reason) => PeerError::Removed(reason),
        HandlerError::Corrupt(_) => PeerError::Corrupt(error.to_string()),
        other => PeerError::Unreachable(other.to_string()),
    }
}

impl SimPeer {
    fn credentials(&self, kind: AdmissionKind) -> Credentials {
        Credentials { caller: self.caller.clone(), lineage: self.lineage.load(Ordering::Acquire), kind }
    }

    async fn exchange<Q, A, F, R>(
        &self,
        label: &str,
        kind: AdmissionKind,
        timeout: Duration,
        request: Q,
        serve: F,
    ) -> Result<A, PeerError>
    where
        Q: Clone + Send + 'static,
        A: Send + 'static,
        F: Fn(Arc<PeerHandler>, Q) -> R + Clone + Send + 'static,
        R: Future<Output = Result<A, HandlerError>> + Send + 'static,
    {
        let credentials = self.credentials(kind);
        let exchanged = async {
            self.deliver(self.me, self.to, label).await?;
            let Listener { handler, context } = self.network.listener(self.to)?;

            let duplicate = self.network.should_duplicate();
            let duplicate_context = context.clone();
            let served = async move {
                // Admit both copies at once, so that nothing is executed for a rejected caller.
                credentials.admit(&handler)?;
                if duplicate {
                    spawn_in(&duplicate_context, serve(handler.clone(), request.clone()));
                }
                serve(handler, request).await
            };

            let response = spawn_in(&context, served).await.map_err(|_| self.connection_error())?;
            self.deliver(self.to, self.me, label).await?;
            response.map_err(to_peer_error)
        };

        match true_time::timeout(timeout, exchanged).await {
            Ok(response) => response,
            Err(_) => Err(PeerError::Unreachable(format!("member {}: no response", self.to))),
        }
    }

    /// Delivers one message. A lost one breaks the connection after the idle timeout, regardless of the caller's
    /// timeout.
    async fn deliver(&self, from: u64, to: u64, label: &str) -> Result<(), PeerError> {
        true_time::timeout(IDLE_TIMEOUT, self.network.deliver(from, to, label))
            .await
            .map_err(|_| self.connection_error())
    }

    fn connection_error(&self) -> PeerError {
        PeerError::Unreachable(format!("member {}: the connection broke", self.to))
    }

    /// Sends a stream. The task ends with the stream, when the connection breaks, or when the handle is dropped.
    fn send<T: Send + 'static>(
        &self,
        label: &'static str,
        mut items: BoxedStream<T>,
    ) -> (mpsc::Receiver<(Instant, T)>, SenderGuard) {
        let (pipe, arriving) = mpsc::channel(STREAM_CAPACITY);
        let network = self.network.clone();
        let from = self.me;
        let to = self.to;
        let mut last = true_time::now();

        let task = rt::spawn(async move {
            while let Some(item) = items.next().await {
                let Some(at) = network.arrival_time(from, to, label) else { break };
                last = last.max(at);
                if pipe.send((last, item)).await.is_err() {
                    break;
                }
            }
        });

        (arriving, SenderGuard(task.abort_handle()))
    }

    /// The receiving end of a stream.
    fn receive<T: Send + 'static>(&self, arriving: mpsc::Receiver<(Instant, T)>) -> BoxedStream<T> {
        let network = self.network.clone();
        let from = self.me;
        let to = self.to;
        Box::pin(futures::stream::unfold(arriving, move |mut arriving| {
            let network = network.clone();
            async move {
                let (at, item) = arriving.recv().await?;
                network.wait_for_arrival(from, to, at).await.then_some((item, arriving))
            }
        }))
    }
}

/// Aborts a sending task on drop.
struct SenderGuard(Option<AbortHandle>);

impl Drop for SenderGuard {
    fn drop(&mut self) {
        if let Some(task) = &self.0 {
            task.abort();
        }
    }
}

enum StreamEvent {
    Response(Instant, Result<AppendResponse, HandlerError>),
    End,
}

#[async_trait::async_trait]
impl Peer for SimPeer {
    async fn append(
        &self,
        requests: BoxedStream<Append>,
    ) -> Result<BoxedStream<Result<AppendResponse, PeerError>>, PeerError> {
        let credentials = self.credentials(AdmissionKind::Raft);
        self.deliver(self.me, self.to, "connect").await?;
        let Listener { handler, context } = self.network.listener(self.to)?;

        let (arriving, guard) = self.send("append", requests);
        let input = self.receive(arriving);

        let (pipe, responses) = mpsc::channel(STREAM_CAPACITY);
        let network = self.network.clone();
        let from = self.to;
        let to = self.me;
        spawn_in(&context, async move {
            let mut last = true_time::now();
            let mut outgoing = match credentials.admit(&handler).and_then(|()| handler.append(input)) {
                Ok(outgoing) => outgoing,
                Err(error) => {
                    let _ = pipe.send(StreamEvent::Response(last, Err(error))).await;
                    return;
                }
            };

            while let Some(response) = outgoing.next().await {
                let Some(at) = network.arrival_time(from, to, "answer") else { return };
                last = last.max(at);
                if pipe.send(StreamEvent::Response(last, response)).await.is_err() {
                    return;
                }
            }

            let _ = pipe.send(StreamEvent::End).await;
        });

        let this = self.clone();
        Ok(Box::pin(futures::stream::unfold(Some((responses, guard)), move |open| {
            let this = this.clone();
            async move {
                let (mut responses, guard) = open?;
                let (at, response) = match responses.recv().await {
                    Some(StreamEvent::Response(at, response)) => (at, response),
                    Some(StreamEvent::End) => return None,
                    None => return Some((Err(this.connection_error()), None)),
                };
                if !this.network.wait_for_arrival(this.to, this.me, at).await {
                    return Some((Err(this.connection_error()), None));
                }

                let response = response.map_err(to_peer_error);
                let open = response.is_ok().then_some((responses, guard));
                Some((response, open))
            }
        })))
    }

    async fn append_once(&self, request: Append, timeout: Duration) -> Result<AppendReply, PeerError> {
        self.exchange("append once", AdmissionKind::Raft, timeout, request, |handler, request| async move {
            handler.append_once(request).await
        })
        .await
    }

    async fn vote(&self, request: VoteRequest, timeout: Duration) -> Result<VoteResponse<TypeConfig>, PeerError> {
        self.exchange("vote", AdmissionKind::Raft, timeout, request, |handler, request| async move {
            handler.vote(request).await
        })
        .await
    }

    async fn pre_vote(&self, request: VoteRequest, timeout: Duration) -> Result<VoteResponse<TypeConfig>, PeerError> {
        self.exchange("pre-vote", AdmissionKind::Raft, timeout, request, |handler, request| async move {
            handler.pre_vote(request).await
        })
        .await
    }

    async fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
        timeout: Duration,
    ) -> Result<TransferLeaderResponse<TypeConfig>, PeerError> {
        self.exchange("transfer", AdmissionKind::Raft, timeout, request, |handler, request| async move {
            handler.transfer_leader(request).await
        })
        .await
    }

    async fn received_snapshot_files(
        &self,
        files: Vec<SnapshotFile>,
        timeout: Duration,
    ) -> Result<Vec<SnapshotFile>, PeerError> {
        self.exchange("snapshot held", AdmissionKind::Raft, timeout, files, |handler, files| async move {
            handler.received_snapshot_files(files).await
        })
        .await
    }

    async fn install_snapshot(
        &self,
        chunks: BoxedStream<SnapshotChunk>,
    ) -> Result<SnapshotResponse<TypeConfig>, PeerError> {
        let installed = async {
            self.deliver(self.me, self.to, "snapshot").await?;
            let Listener { handler, context } = self.network.listener(self.to)?;

            let (arriving, _guard) = self.send("chunk", chunks);
            let input = self.receive(arriving);
            let credentials = self.credentials(AdmissionKind::Raft);
            let task = spawn_in(&context, async move {
                credentials.admit(&handler)?;
                handler.install_snapshot(input).await
            });

            let response = task.await.map_err(|_| self.connection_error())?;
            self.deliver(self.to, self.me, "snapshot").await?;
            response.map_err(to_peer_error)
        };

        true_time::timeout(SNAPSHOT_TIMEOUT, installed).await.map_err(|_| self.connection_error())?
    }

    async fn identity(&self, member: u64, timeout: Duration) -> Result<PeerIdentity, PeerError> {
        self.exchange(
            "identity",
            AdmissionKind::Bootstrap,
            timeout,
            member,
            |handler, _| async move { handler.identity() },
        )
        .await
    }

    async fn propose(&self, txns: Vec<Bytes>, timeout: Duration) -> Result<Vec<Proposed>, PeerError> {
        self.exchange("propose", AdmissionKind::LeaderOnly, timeout, txns, |handler, txns| async move {
            handler.propose(txns).await
        })
        .await
    }

    async fn drain(&self, removal_index: u64, timeout: Duration) -> Result<(), PeerError> {
        self.exchange("drain", AdmissionKind::Raft, timeout, removal_index, |handler, removal_index| async move {
            handler.drain(removal_index).await
        })
        .await
    }

    async fn read_index(&self, timeout: Duration) -> Result<ReadIndexResponse, PeerError> {
        self.exchange("read index", AdmissionKind::LeaderOnly, timeout, (), |handler, ()| async move {
            handler.read_index().await
        })
        .await
    }
}
