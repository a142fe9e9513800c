//! The gRPC server for peer requests.

use crate::codec::{decode, encode_bytes};
use crate::peers::grpc::identity::caller;
use crate::peers::grpc::{
    CLUSTER_KEY, CORRUPT_KEY, LINEAGE_KEY, MASTERS, MAX_MESSAGE_BYTES, MEMBER_KEY, OLDEST_RELEASE_CLUSTER_KEY,
    REMOVED_KEY, TARGET_KEY,
};
use crate::peers::{Append, Caller, HandlerError, PeerHandler, RequestKind};
use futures::{Stream, StreamExt};
use raftsman_api::release::{OLDEST_LEVEL, OLDEST_RELEASE};
use raftsman_proto::v1::peers_server::{Peers, PeersServer};
use raftsman_proto::v1::{
    DrainRequest, DrainResponse, IdentityRequest, IdentityResponse, ProposeRequest, ProposeResponse, RaftMessage,
    ReadIndexRequest, ReadIndexResponse, SnapshotChunk, SnapshotFiles,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::pin::Pin;
use std::sync::Arc;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Request, Response, Status, Streaming};

/// The gRPC service `Peers`. It admits only clients with a certificate of [`MASTERS`].
#[derive(Clone)]
pub struct PeersService {
    handler: Arc<PeerHandler>,
    cluster: MetadataValue<Ascii>,
    /// This member's id.
    member: MetadataValue<Ascii>,
}

impl PeersService {
    pub(crate) fn new(handler: Arc<PeerHandler>, cluster: MetadataValue<Ascii>, member: u64) -> Self {
        Self { handler, cluster, member: member.into() }
    }

    /// The service to add to a tonic server.
    pub fn into_server(self) -> PeersServer<Self> {
        PeersServer::new(self).max_decoding_message_size(MAX_MESSAGE_BYTES).max_encoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Admits masters of this cluster only, and only requests for this member.
    // The error is what tonic hands on.
    #[allow(clippy::result_large_err)]
    fn admit_raft<T>(&self, request: Request<T>) -> Result<T, Status> {
        let (caller, lineage) = self.raft_caller(&request)?;
        self.handler.admit_raft(&caller, lineage).map_err(to_status)?;
        Ok(request.into_inner())
    }

    /// Returns the caller and its lineage. A request for another member is rejected: the caller would count the response
    /// as that of the member it addressed.
    #[allow(clippy::result_large_err)]
    fn raft_caller<T>(&self, request: &Request<T>) -> Result<(Caller, Option<u64>), Status> {
        let caller = self.supported_caller(request)?;
        if request.metadata().get(TARGET_KEY) != Some(&self.member) {
            return Err(Status::failed_precondition("another member has this address"));
        }

        let lineage = lineage_of(request);
        if let Some(lineage) = lineage {
            let source = request.remote_addr().map(|source| source.ip().to_canonical());
            self.handler.observe_caller(&caller, lineage, source);
        }
        Ok((caller, lineage))
    }

    /// Admits a request that only the leader serves.
    #[allow(clippy::result_large_err)]
    fn admit_to_leader<T>(&self, request: Request<T>) -> Result<T, Status> {
        let caller = self.supported_caller(&request)?;
        self.handler.admit(&caller, RequestKind::LeaderOnly).map_err(to_status)?;
        self.handler.check_lineage(lineage_of(&request)).map_err(to_status)?;
        Ok(request.into_inner())
    }

    /// Returns the caller, if it is a master of this cluster and within the [window](crate::peers::Window).
    #[allow(clippy::result_large_err)]
    fn supported_caller<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        let caller = self.caller(request)?;
        if request.metadata().contains_key(CLUSTER_KEY) || self.handler.window.admits_oldest_release(caller.member) {
            return Ok(caller);
        }

        Err(Status::unavailable(format!(
            "this master runs a newer release, which shares a cluster only with {OLDEST_RELEASE} at level {OLDEST_LEVEL}; its \
             log says what to do"
        )))
    }

    /// Returns the caller, if it is a master of this cluster.
    #[allow(clippy::result_large_err)]
    fn caller<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        let caller = caller(request, MASTERS)?;
        let metadata = request.metadata();

        match metadata.get(CLUSTER_KEY).or_else(|| metadata.get(OLDEST_RELEASE_CLUSTER_KEY)) {
            Some(cluster_id) if cluster_id == self.cluster => Ok(caller),
            _ => Err(Status::failed_precondition("this is a member of another cluster")),
        }
    }

    #[allow(clippy::result_large_err)]
    fn decode_request<T: DeserializeOwned>(&self, request: Request<RaftMessage>) -> Result<T, Status> {
        decode(&self.admit_raft(request)?.payload).map_err(|error| Status::invalid_argument(error.to_string()))
    }
}

type RpcResult<T> = Result<Response<T>, Status>;

fn lineage_of<T>(request: &Request<T>) -> Option<u64> {
    request.metadata().get(LINEAGE_KEY)?.to_str().ok()?.parse().ok()
}

fn to_status(error: HandlerError) -> Status {
    let message = error.to_string();

    match error {
        HandlerError::Unavailable(_) => Status::unavailable(message),
        HandlerError::Invalid(_) => Status::invalid_argument(message),
        HandlerError::Denied(_) => Status::permission_denied(message),
        HandlerError::LineageMismatch(_) => Status::failed_precondition(message),
        HandlerError::Removed(_) => {
            let mut status = Status::permission_denied(message);
            status.metadata_mut().insert(REMOVED_KEY, MetadataValue::from_static("true"));
            status
        }
        HandlerError::Corrupt(_) => {
            let mut status = Status::invalid_argument(message);
            status.metadata_mut().insert(CORRUPT_KEY, MetadataValue::from_static("true"));
            status
        }
        HandlerError::Failed(_) => Status::internal(message),
    }
}

#[allow(clippy::result_large_err)]
fn encode_message<T: Serialize>(result: Result<T, HandlerError>) -> Result<RaftMessage, Status> {
    let payload = encode_bytes(&result.map_err(to_status)?).map_err(|error| Status::internal(error.to_string()))?;
    Ok(RaftMessage { payload })
}

fn reply<T: Serialize>(result: Result<T, HandlerError>) -> RpcResult<RaftMessage> {
    encode_message(result).map(Response::new)
}

/// The receiving end of a heartbeat stream.
struct HeartbeatSession {
    handler: Arc<PeerHandler>,
    caller: Caller,
    lineage: Option<u64>,
    requests: Streaming<RaftMessage>,
}

impl HeartbeatSession {
    /// Handles the next request; `None` at the end of the stream.
    #[allow(clippy::result_large_err)]
    async fn respond(mut self) -> Result<Option<(RaftMessage, Self)>, Status> {
        let Some(message) = self.requests.message().await? else { return Ok(None) };
        // The caller may have been removed or superseded since it opened the stream.
        self.handler.admit_raft(&self.caller, self.lineage).map_err(to_status)?;
        let append: Append = decode(&message.payload).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let response = self.handler.append_once(append).await;
        Ok(Some((encode_message(response)?, self)))
    }
}

#[tonic::async_trait]
impl Peers for PeersService {
    type AppendStream = Pin<Box<dyn Stream<Item = Result<RaftMessage, Status>> + Send>>;
    type HeartbeatsStream = Pin<Box<dyn Stream<Item = Result<RaftMessage, Status>> + Send>>;

    async fn append(&self, request: Request<Streaming<RaftMessage>>) -> RpcResult<Self::AppendStream> {
        let input = self.admit_raft(request)?;
        let requests = futures::stream::unfold(input, |mut input| async move {
            let message = input.message().await.ok().flatten()?;
            match decode(&message.payload) {
                Ok(append) => Some((append, input)),
                Err(error) => {
                    tracing::warn!(%error, "failed to decode entries from a peer");
                    None
                }
            }
        });

        let responses = self.handler.append(Box::pin(requests)).map_err(to_status)?;
        Ok(Response::new(Box::pin(responses.map(encode_message))))
    }

    async fn heartbeats(&self, request: Request<Streaming<RaftMessage>>) -> RpcResult<Self::HeartbeatsStream> {
        let (caller, lineage) = self.raft_caller(&request)?;
        let session =
            HeartbeatSession { handler: self.handler.clone(), caller, lineage, requests: request.into_inner() };
        Ok(Response::new(Box::pin(futures::stream::try_unfold(session, HeartbeatSession::respond))))
    }

    async fn vote(&self, request: Request<RaftMessage>) -> RpcResult<RaftMessage> {
        let vote = self.decode_request(request)?;
        reply(self.handler.vote(vote).await)
    }

    async fn pre_vote(&self, request: Request<RaftMessage>) -> RpcResult<RaftMessage> {
        let vote = self.decode_request(request)?;
        reply(self.handler.pre_vote(vote).await)
    }

    async fn identity(&self, request: Request<IdentityRequest>) -> RpcResult<IdentityResponse> {
        self.handler.admit(&self.caller(&request)?, RequestKind::Raft).map_err(to_status)?;
        let identity = self.handler.identity().map_err(to_status)?;

        let vote = identity.vote.map_or_else(|| Ok(bytes::Bytes::new()), |vote| encode_bytes(&vote));
        let vote = vote.map_err(|error| Status::internal(error.to_string()))?;
        let members = identity.members.map_or_else(|| Ok(bytes::Bytes::new()), |members| encode_bytes(&*members));
        let members = members.map_err(|error| Status::internal(error.to_string()))?;

        let mut response =
            Response::new(IdentityResponse { last_log: identity.last_log, vote, members, lineage: identity.lineage });
        response.metadata_mut().insert(MEMBER_KEY, self.member.clone());
        response.metadata_mut().insert(super::EPOCH_KEY, identity.epoch.into());
        if let Some(since) = identity.quorum_since {
            response.metadata_mut().insert(super::QUORUM_SINCE_KEY, since.into());
        }

        Ok(response)
    }

    async fn snapshot_held(&self, request: Request<SnapshotFiles>) -> RpcResult<SnapshotFiles> {
        let offered = self.admit_raft(request)?.files;
        let files = self.handler.received_snapshot_files(offered).await.map_err(to_status)?;
        Ok(Response::new(SnapshotFiles { files }))
    }

    async fn install_snapshot(&self, request: Request<Streaming<SnapshotChunk>>) -> RpcResult<RaftMessage> {
        let input = self.admit_raft(request)?;
        // A broken connection ends the stream early, and the snapshot is rejected as incomplete.
        let chunks = futures::stream::unfold(input, |mut input| async move {
            let chunk = input.message().await.ok().flatten()?;
            Some((chunk, input))
        });
        reply(self.handler.install_snapshot(Box::pin(chunks)).await)
    }

    async fn transfer_leader(&self, request: Request<RaftMessage>) -> RpcResult<RaftMessage> {
        let transfer = self.decode_request(request)?;
        reply(self.handler.transfer_leader(transfer).await)
    }

    async fn propose(&self, request: Request<ProposeRequest>) -> RpcResult<ProposeResponse> {
        let txns = self.admit_to_leader(request)?.txns;
        let proposed = self.handler.propose(txns).await.map_err(to_status)?;
        Ok(Response::new(ProposeResponse { proposed }))
    }

    async fn drain(&self, request: Request<DrainRequest>) -> RpcResult<DrainResponse> {
        let removal_index = self.admit_raft(request)?.recorded;
        self.handler.drain(removal_index).await.map_err(to_status)?;
        Ok(Response::new(DrainResponse {}))
    }

    async fn read_index(&self, request: Request<ReadIndexRequest>) -> RpcResult<ReadIndexResponse> {
        self.admit_to_leader(request)?;
        self.handler.read_index().await.map(Response::new).map_err(to_status)
    }
}
