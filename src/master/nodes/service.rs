//! The gRPC service that nodes connect to.

use crate::nodes::certificates::certificate;
use crate::nodes::feed::Feed;
use crate::nodes::holder::Holder;
use crate::nodes::leader::millis;
use crate::nodes::stream::{self, ACK_WITHIN};
use crate::nodes::{Ack, Relay, Reports, Router};
use crate::pki::{Identity, NODES};
use raftsman_api::config::Role;
use raftsman_api::status::Status as Refused;
use raftsman_apiserver::auth::PodToken;
use raftsman_apiserver::write::Api;
use raftsman_controllers::Scribe;
use raftsman_proto::v1::masters_server::Masters;
use raftsman_proto::v1::node_message::Message;
use raftsman_proto::v1::{
    MasterMessage, NodeMessage, PodCertificateRequest, PodCertificateResponse, PodTokenRequest, PodTokenResponse,
    RenewRequest, RenewResponse,
};
use raftsman_store::border::Members;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

/// How long a node's first message may take.
const HELLO_WITHIN: Duration = Duration::from_secs(5);
/// How long a node that has seen a later revision waits for this master to reach it.
const CATCH_UP: Duration = Duration::from_secs(3);
/// The same wait for a node that is served afterwards in any case; shorter than the node's timeout for a first response.
const ROLLBACK_WAIT: Duration = Duration::from_secs(1);

/// What all streams of this master share.
pub struct NodeStreams {
    /// The write path.
    pub api: Arc<Api>,
    /// Towards the leader's memory.
    pub relay: Relay,
    /// Which stream is woken by which change.
    pub router: Arc<Router>,
    /// What nodes told of late.
    pub scribe: Arc<Scribe>,
    /// Only nodes of this cluster are welcome.
    pub cluster_id: String,
    /// All masters' addresses of this service.
    pub masters: watch::Receiver<Arc<Members>>,
    /// Ends the streams when the process stops.
    pub shutdown: CancellationToken,
    /// Where the streams' work is done: not on the threads that serve the peer port.
    pub work: tokio::runtime::Handle,
}

/// The gRPC service `Masters`.
pub struct MastersService(pub Arc<NodeStreams>);

#[tonic::async_trait]
impl Masters for MastersService {
    type ConnectStream = ReceiverStream<Result<MasterMessage, Status>>;

    async fn connect(&self, request: Request<Streaming<NodeMessage>>) -> Result<Response<Self::ConnectStream>, Status> {
        let identity = Identity::of(&request)?;
        identity.require(NODES)?;
        let mut inbound = request.into_inner();
        let first = tokio::time::timeout(HELLO_WITHIN, inbound.message())
            .await
            .map_err(|_| Status::deadline_exceeded("no hello"))??;
        let Some(Message::Hello(hello)) = first.and_then(|first| first.message) else {
            return Err(Status::invalid_argument("the first message must be a hello"));
        };
        self.welcome(&identity, &hello.cluster_id, &hello.node)?;
        let view = self.first_view(&hello).await?;
        // Again: the local view may have been from before the revocation.
        identity.require_current(&view, Role::Node)?;
        let (out, answers) = mpsc::channel(64);
        let reports =
            Reports::new(self.0.api.clone(), &hello.node, self.0.scribe.clone()).authenticated_as(identity, &view);
        let holder = Holder::new(&hello.node, &hello.address)?;
        holder.claim(&reports).await?;
        let feed = Feed::new(&hello.node);
        let feed = if hello.mounts_tokens { feed } else { feed.without_tokens() };
        let feed = if hello.enforces_policies { feed.with_policies() } else { feed };
        let serve = stream::run(self.0.clone(), feed, inbound, out.clone(), reports, view);
        self.0.work.spawn(holder.while_holding(self.0.api.clone(), serve, out));
        Ok(Response::new(ReceiverStream::new(answers)))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewResponse>, Status> {
        let identity = Identity::of(&request)?;
        identity.require(NODES)?;
        let RenewRequest { cluster_id, node, address } = request.into_inner();
        self.welcome(&identity, &cluster_id, &node)?;
        Holder::new(&node, &address)?.check(&self.0.api.store().view())?;
        let seen = tokio::time::timeout(ACK_WITHIN, self.0.relay.seen(&node)).await;
        Ok(Response::new(match seen {
            Ok(Some(Ack { term, valid })) => RenewResponse { renewed: true, term, valid_ms: millis(valid) },
            _ => RenewResponse::default(),
        }))
    }

    async fn pod_token(&self, request: Request<PodTokenRequest>) -> Result<Response<PodTokenResponse>, Status> {
        let identity = Identity::of(&request)?;
        identity.require(NODES)?;
        let asked = request.into_inner();
        self.welcome(&identity, &asked.cluster_id, &asked.node)?;
        let streams = Arc::clone(&self.0);
        let issued = self.0.work.spawn(async move {
            let asked = PodToken {
                node: &asked.node,
                namespace: &asked.namespace,
                name: &asked.name,
                uid: &asked.uid,
                audience: &asked.audience,
                seconds: asked.expiration_seconds,
            };
            streams.api.pod_token(&asked).await
        });
        match issued.await {
            Ok(Ok(token)) => Ok(Response::new(PodTokenResponse { token })),
            Ok(Err(refused)) => Err(refusal(refused)),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }

    async fn pod_certificate(
        &self,
        request: Request<PodCertificateRequest>,
    ) -> Result<Response<PodCertificateResponse>, Status> {
        let identity = Identity::of(&request)?;
        identity.require(NODES)?;
        let (api, asked) = (self.0.api.clone(), request.into_inner());
        self.welcome(&identity, &asked.cluster_id, &asked.node)?;
        let issued = self.0.work.spawn(async move { certificate(&api, &asked).await }).await;
        issued.map_err(|error| Status::unavailable(error.to_string()))?.map(Response::new).map_err(refusal)
    }
}

/// What the node can do about it: ask another master, or nothing.
fn refusal(refused: Refused) -> Status {
    match refused.code {
        404 => Status::not_found(refused.message),
        500.. => Status::unavailable(refused.message),
        _ => Status::failed_precondition(refused.message),
    }
}

impl MastersService {
    /// Only nodes of this cluster, each for itself.
    fn welcome(&self, identity: &Identity, cluster_id: &str, node: &str) -> Result<(), Status> {
        let own = &self.0.cluster_id;
        if cluster_id != own {
            let why = format!("this is cluster {own}, the node {node} belongs to {cluster_id}");
            return Err(Status::failed_precondition(why));
        }
        if identity.name != format!("system:node:{node}") {
            return Err(Status::permission_denied(format!("{} may not speak for node {node}", identity.name)));
        }
        identity.require_current(&self.0.api.store().view(), Role::Node)
    }

    /// A linearizable view that is not older than what the node has seen.
    async fn first_view(&self, hello: &raftsman_proto::v1::Hello) -> Result<raftsman_state::View, Status> {
        let store = self.0.api.store();
        let unavailable = |e: raftsman_store::border::StoreError| Status::unavailable(e.to_string());
        let view = store.read().await.map_err(unavailable)?;
        if view.epoch() != hello.epoch || view.revision() >= hello.revision {
            return Ok(view);
        }
        if hello.detects_rollback {
            // A linearizable view stays behind the node only if all masters' disks were rolled back.
            return Ok(store.at_least(hello.revision, ROLLBACK_WAIT).await.unwrap_or(view));
        }
        store.at_least(hello.revision, CATCH_UP).await.map_err(unavailable)
    }
}
