//! The gRPC client for one member.

use crate::codec::{decode, encode_bytes};
use crate::peers::grpc::clients::{Client, Clients};
use crate::peers::grpc::heartbeats::HeartbeatStream;
use crate::peers::{Append, AppendResponse, BoxedStream, Peer, PeerError, PeerIdentity, Window};
use crate::raft::types::TypeConfig;
use crate::rt;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteResponse};
use raftsman_api::release::OutsideWindow;
use raftsman_proto::v1::{
    DrainRequest, IdentityRequest, ProposeRequest, Proposed, RaftMessage, ReadIndexRequest, ReadIndexResponse,
    SnapshotChunk, SnapshotFile, SnapshotFiles,
};
use raftsman_raft::messages::{AppendReply, VoteRequest};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::future::{Future, ready};
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Code, Request, Response, Status, Streaming};

pub(crate) struct GrpcPeer {
    pub(crate) cluster: MetadataValue<Ascii>,
    /// This member's own id.
    pub(crate) member: MetadataValue<Ascii>,
    /// The id of the member that this client calls.
    pub(crate) target: u64,
    /// That member's name.
    pub(crate) name: String,
    pub(crate) window: Arc<OnceLock<Arc<Window>>>,
    pub(crate) lineage: Arc<AtomicU64>,
    pub(crate) rejections: Arc<Notify>,
    pub(crate) clients: Clients,
    pub(super) heartbeats: HeartbeatStream<Streaming<RaftMessage>>,
}

impl GrpcPeer {
    /// Builds a request with the cluster ID, both members' IDs and the caller's lineage.
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert(super::CLUSTER_KEY, self.cluster.clone());
        request.metadata_mut().insert(super::MEMBER_KEY, self.member.clone());
        request.metadata_mut().insert(super::TARGET_KEY, self.target.into());
        request.metadata_mut().insert(super::LINEAGE_KEY, self.lineage.load(Ordering::Acquire).into());

        if self.window.get().is_some_and(|window| window.admits_oldest_release(self.target)) {
            request.metadata_mut().insert(super::OLDEST_RELEASE_CLUSTER_KEY, self.cluster.clone());
        }
        request
    }

    fn timed_request<T>(&self, message: T, timeout: Duration) -> Request<T> {
        let mut request = self.request(message);
        request.set_timeout(timeout);
        request
    }

    fn message<T: Serialize>(&self, value: &T, timeout: Duration) -> Result<Request<RaftMessage>, PeerError> {
        Ok(self.timed_request(RaftMessage { payload: encode_bytes(value).map_err(codec_error)? }, timeout))
    }

    fn control(&self) -> Client {
        self.clients.control.clone()
    }

    fn bulk(&self) -> Client {
        self.clients.bulk.clone()
    }

    fn note_rejection<T>(&self, response: &Result<T, Status>) {
        if response.as_ref().is_err_and(|status| status.code() == Code::FailedPrecondition) {
            self.rejections.notify_one();
        }
    }

    /// Sends a heartbeat on the open stream, or else on a new one. A member may get it twice, which is harmless.
    #[allow(clippy::result_large_err)]
    async fn heartbeat(&self, request: RaftMessage) -> Result<RaftMessage, Status> {
        if let Some(response) = self.heartbeats.reuse(request.clone()).await {
            return Ok(response);
        }

        let (requests, outgoing) = mpsc::channel(1);
        // Queued before the call, which saves a round trip. A new channel has capacity.
        let _ = requests.try_send(request);

        let responses = self.control().heartbeats(self.request(ReceiverStream::new(outgoing))).await?;
        self.heartbeats.receive(requests, responses.into_inner()).await
    }
}

fn codec_error(error: io::Error) -> PeerError {
    PeerError::Broken(error.to_string())
}

fn from_status(status: Status) -> PeerError {
    if status.metadata().contains_key(super::REMOVED_KEY) {
        return PeerError::Removed(status.message().to_owned());
    }
    if status.metadata().contains_key(super::CORRUPT_KEY) {
        return PeerError::Corrupt(status.message().to_owned());
    }
    PeerError::Unreachable(format!("{}: {}", status.code(), status.message()))
}

fn decode_response<T: DeserializeOwned>(response: Result<Response<RaftMessage>, Status>) -> Result<T, PeerError> {
    let message = response.map_err(from_status)?.into_inner();
    decode(&message.payload).map_err(codec_error)
}

async fn with_timeout<T>(
    timeout: Duration,
    request: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, PeerError> {
    match rt::timeout(timeout, request).await {
        Ok(response) => Ok(response.map_err(from_status)?.into_inner()),
        Err(_) => Err(PeerError::Unreachable("no response".into())),
    }
}

/// An outgoing stream. A named type, because the compiler cannot see through the box in a trait's `async fn`.
struct Outgoing<T>(BoxedStream<T>);

impl<T> Stream for Outgoing<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.as_mut().poll_next(cx)
    }
}

/// A request that cannot be encoded ends the stream; Raft opens a new one and hits the error again.
fn encode_stream(requests: BoxedStream<Append>) -> Outgoing<RaftMessage> {
    Outgoing(Box::pin(requests.map(|request| encode_bytes(&request)).scan((), |(), encoded| {
        ready(match encoded {
            Ok(payload) => Some(RaftMessage { payload }),
            Err(error) => {
                tracing::error!(%error, "failed to encode entries");
                None
            }
        })
    })))
}

#[async_trait::async_trait]
impl Peer for GrpcPeer {
    async fn append(
        &self,
        requests: BoxedStream<Append>,
    ) -> Result<BoxedStream<Result<AppendResponse, PeerError>>, PeerError> {
        let opened = self.bulk().append(self.request(encode_stream(requests))).await;
        self.note_rejection(&opened);

        let responses = opened.map_err(from_status)?.into_inner();
        Ok(Box::pin(responses.map(|response| decode(&response.map_err(from_status)?.payload).map_err(codec_error))))
    }

    async fn append_once(&self, request: Append, timeout: Duration) -> Result<AppendReply, PeerError> {
        let request = RaftMessage { payload: encode_bytes(&request).map_err(codec_error)? };
        match rt::timeout(timeout, self.heartbeat(request)).await {
            Ok(response) => {
                self.note_rejection(&response);
                decode(&response.map_err(from_status)?.payload).map_err(codec_error)
            }
            Err(_) => Err(PeerError::Unreachable("no response".into())),
        }
    }

    async fn vote(&self, request: VoteRequest, timeout: Duration) -> Result<VoteResponse<TypeConfig>, PeerError> {
        let response = self.control().vote(self.message(&request, timeout)?).await;
        self.note_rejection(&response);
        decode_response(response)
    }

    async fn pre_vote(&self, request: VoteRequest, timeout: Duration) -> Result<VoteResponse<TypeConfig>, PeerError> {
        let response = self.control().pre_vote(self.message(&request, timeout)?).await;
        self.note_rejection(&response);
        decode_response(response)
    }

    async fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
        timeout: Duration,
    ) -> Result<TransferLeaderResponse<TypeConfig>, PeerError> {
        decode_response(self.control().transfer_leader(self.message(&request, timeout)?).await)
    }

    async fn install_snapshot(
        &self,
        chunks: BoxedStream<SnapshotChunk>,
    ) -> Result<SnapshotResponse<TypeConfig>, PeerError> {
        decode_response(self.clients.snapshot.clone().install_snapshot(self.request(Outgoing(chunks))).await)
    }

    async fn received_snapshot_files(
        &self,
        files: Vec<SnapshotFile>,
        timeout: Duration,
    ) -> Result<Vec<SnapshotFile>, PeerError> {
        let request = self.timed_request(SnapshotFiles { files }, timeout);
        Ok(with_timeout(timeout, self.clients.snapshot.clone().snapshot_held(request)).await?.files)
    }

    async fn identity(&self, member: u64, timeout: Duration) -> Result<PeerIdentity, PeerError> {
        // The request changes nothing, and a restore or recovery must find running masters of any release.
        let mut request = self.timed_request(IdentityRequest { member }, timeout);
        request.metadata_mut().insert(super::OLDEST_RELEASE_CLUSTER_KEY, self.cluster.clone());

        let call = async { self.control().identity(request).await.map(Response::new) };
        let (metadata, response, _) = with_timeout(timeout, call).await?.into_parts();

        let number = |key: &str| metadata.get(key).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        let Some(epoch) = number(super::EPOCH_KEY) else {
            return Err(PeerError::TooOld(OutsideWindow::HostTooOld { host: self.name.clone() }));
        };

        let is_other_member = number(super::MEMBER_KEY) != Some(self.target);
        let vote = if response.vote.is_empty() { None } else { Some(decode(&response.vote).map_err(codec_error)?) };
        let members = &response.members;
        let members = if members.is_empty() { None } else { Some(Arc::new(decode(members).map_err(codec_error)?)) };

        Ok(PeerIdentity {
            last_log: response.last_log,
            vote,
            members,
            epoch,
            quorum_since: number(super::QUORUM_SINCE_KEY),
            lineage: response.lineage,
            is_other_member,
        })
    }

    async fn propose(&self, txns: Vec<Bytes>, timeout: Duration) -> Result<Vec<Proposed>, PeerError> {
        let request = self.timed_request(ProposeRequest { txns }, timeout);
        Ok(with_timeout(timeout, self.bulk().propose(request)).await?.proposed)
    }

    async fn drain(&self, removal_index: u64, timeout: Duration) -> Result<(), PeerError> {
        let request = self.timed_request(DrainRequest { recorded: removal_index }, timeout);
        with_timeout(timeout, self.control().drain(request)).await.map(drop)
    }

    async fn read_index(&self, timeout: Duration) -> Result<ReadIndexResponse, PeerError> {
        let request = self.timed_request(ReadIndexRequest {}, timeout);
        with_timeout(timeout, self.control().read_index(request)).await
    }
}
