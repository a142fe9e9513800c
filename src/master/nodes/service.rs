//! The gRPC service that nodes connect to.

use crate::certificates::certificate;
use crate::feed::Feed;
use crate::heartbeats::Relay;
use crate::heartbeats::millis;
use crate::holder::Holder;
use crate::outbound::Outbound;
use crate::reports::Reports;
use crate::stream::{ACK_TIMEOUT, OutboundSender, Resume};
use crate::{Ack, LineageCheck, OutdatedAgents, Router, TunnelBroker, nat, outdated, stream};
use raftsman_apimachinery::status::Status as ApiStatus;
use raftsman_apiserver::NodeClients;
use raftsman_apiserver::auth::PodTokenParams;
use raftsman_apiserver::write::Api;
use raftsman_config::Role;
use raftsman_master_base::Identity;
use raftsman_pki::NODES_GROUP;
use raftsman_proto::v1::masters_server::Masters;
use raftsman_proto::v1::node_message::Message;
use raftsman_proto::v1::{
    Hello, NodeMessage, PodCertificateRequest, PodCertificateResponse, PodTokenRequest, PodTokenResponse, RenewRequest,
    RenewResponse,
};
use raftsman_reconciler::EventRecorder;
use raftsman_state::View;
use raftsman_state::store::Members;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use tracing::Instrument as _;

/// Timeout for a node's first message.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node that has seen a later revision waits for this master to reach it; shorter than the node's timeout for a
/// first response.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// State shared by all node streams of this master.
pub struct NodeStreams {
    pub api: Arc<Api>,
    /// Relays heartbeats to the leader.
    pub relay: Relay,
    pub router: Arc<Router>,
    /// Probes whether a node can be dialed.
    pub nodes: Arc<NodeClients>,
    pub tunnels: Arc<TunnelBroker>,
    pub recorder: Arc<EventRecorder>,
    /// Nodes of other clusters are rejected.
    pub cluster_id: String,
    pub lineage: Arc<LineageCheck>,
    pub outdated: OutdatedAgents,
    /// The current masters, whose addresses are sent to nodes.
    pub masters: watch::Receiver<Arc<Members>>,
    /// Set on a tiebreaker.
    pub redirects: Option<crate::NodeRedirects>,
    /// Ends the streams when the process stops.
    pub shutdown: CancellationToken,
    /// Runs the streams' work, keeping it off the threads that serve the peer port.
    pub runtime: tokio::runtime::Handle,
}

/// The stream of an authenticated node, after its `Hello`.
struct Connection {
    hello: Hello,
    identity: Identity,
    /// The address that the stream comes from.
    source: Option<IpAddr>,
    inbound: Streaming<NodeMessage>,
    out: OutboundSender,
}

impl NodeStreams {
    /// Claims the node's name for this host, and serves the stream in the background.
    async fn accept(self: &Arc<Self>, connection: Connection, view: View) -> Result<(), Status> {
        let Connection { hello, identity, source, inbound, out } = connection;

        let foreign_source = source
            .filter(|source| source.to_string() != hello.address && !identity.certificate.addresses.contains(source));
        let reports =
            Reports::new(self.api.clone(), &hello.node, self.recorder.clone()).authenticated_as(identity, &view);

        let holder = Holder::new(&hello.node, &hello.address)?;
        // The error level keeps the span enabled at every log level.
        let span = tracing::error_span!("node_stream", node = hello.node.as_str());
        holder.claim(&reports).instrument(span.clone()).await?;

        let feed = Feed::new(&hello.node).with_held_objects(hello.object_digests);
        let resume = Resume { revision: hello.revision, bucket_digests: hello.bucket_digests };

        // Boxed, because each future that wraps this one would otherwise reserve its size twice.
        let run = Box::pin(stream::run(self.clone(), feed, resume, inbound, out.clone(), reports.clone(), view));
        let streams = self.clone();
        let requests = out.clone();
        let tunnels = async move {
            let _registration = streams.tunnels.streams.register(&reports.node, requests);
            // Boxed, so that its memory is freed once the node is known not to be behind NAT.
            Box::pin(nat::track(&streams.nodes, &streams.router, &reports, foreign_source)).await;
            std::future::pending::<()>().await;
        };

        let serve = async move {
            tokio::select! {
                biased; // `run` first queues `Welcome`, against whose masters the node checks tunnel requests.
                () = run => {}
                () = tunnels => {}
            }
        };
        let serve = holder.while_holding(self.api.clone(), self.router.clone(), serve, out);
        self.runtime.spawn(serve.instrument(span));

        Ok(())
    }

    /// Makes the agent state its release, and then accepts the stream or ends it with the reason.
    async fn accept_unless_outdated(self: Arc<Self>, mut connection: Connection, view: View) {
        let out = connection.out.clone();
        let welcome = stream::welcome(&view, &self.masters.borrow());
        if out.send(Ok(welcome)).await.is_err() {
            return;
        }

        let accepted = async {
            self.outdated.check(&connection.hello.node, &mut connection.inbound).await?;
            self.accept(connection, view).await
        };
        if let Err(status) = accepted.await {
            let _ = out.try_send(Err(status));
        }
    }
}

/// The gRPC service `Masters`.
pub struct MastersService(pub Arc<NodeStreams>);

#[tonic::async_trait]
impl Masters for MastersService {
    type ConnectStream = Outbound;

    async fn connect(&self, request: Request<Streaming<NodeMessage>>) -> Result<Response<Self::ConnectStream>, Status> {
        let identity = Identity::from_request(&request)?;
        identity.require_group(NODES_GROUP)?;
        let source = request.remote_addr().map(|source| source.ip().to_canonical());

        let mut inbound = request.into_inner();
        let first = tokio::time::timeout(HELLO_TIMEOUT, inbound.message())
            .await
            .map_err(|_| Status::deadline_exceeded("timed out waiting for the hello message"))??;
        let Some(Message::Hello(hello)) = first.and_then(|first| first.message) else {
            return Err(Status::invalid_argument("the first message must be a hello"));
        };

        self.authorize_node(&identity, &hello.cluster_id, &hello.node)?;
        self.0.lineage.admit(&hello.node, hello.lineage.clone()).await?;
        let view = self.first_view(&hello).await?;
        // Check again: the local view may have predated the revocation.
        identity.require_current(&view, Role::Node)?;
        self.0.lineage.observe_revision(&hello, &view);

        let (out, outbound) = mpsc::channel(64);
        let connection = Connection { hello, identity, source, inbound, out };

        if outdated::is_known_to_be_supported(&connection.hello) {
            self.0.accept(connection, view).await?;
        } else {
            self.0.runtime.spawn(self.0.clone().accept_unless_outdated(connection, view));
        }

        Ok(Response::new(Outbound::new(outbound)))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewResponse>, Status> {
        let identity = Identity::from_request(&request)?;
        identity.require_group(NODES_GROUP)?;

        let RenewRequest { cluster_id, node, address, lineage } = request.into_inner();
        self.authorize_node(&identity, &cluster_id, &node)?;
        self.0.lineage.admit(&node, lineage).await?;

        // An agent whose stream is refused for its release keeps its lease, so that its pods are neither frozen nor
        // evicted. The oldest such agents name no address.
        if !address.is_empty() {
            Holder::new(&node, &address)?.check(&self.0.api.store().view())?;
        }

        let ack = tokio::time::timeout(ACK_TIMEOUT, self.0.relay.heartbeat(&node)).await;
        Ok(Response::new(match ack {
            Ok(Some(Ack { term, valid_for, interval })) => {
                RenewResponse { renewed: true, term, valid_ms: millis(valid_for), interval_ms: millis(interval) }
            }
            _ => RenewResponse::default(),
        }))
    }

    async fn pod_token(&self, request: Request<PodTokenRequest>) -> Result<Response<PodTokenResponse>, Status> {
        let identity = Identity::from_request(&request)?;
        identity.require_group(NODES_GROUP)?;
        let request = request.into_inner();
        self.authorize_node(&identity, &request.cluster_id, &request.node)?;

        let streams = Arc::clone(&self.0);
        let issued = self.0.runtime.spawn(async move {
            let request = PodTokenParams {
                node: &request.node,
                namespace: &request.namespace,
                name: &request.name,
                uid: &request.uid,
                audience: &request.audience,
                expiration_seconds: request.expiration_seconds,
            };
            streams.api.pod_token(&request).await
        });

        match issued.await {
            Ok(Ok(token)) => Ok(Response::new(PodTokenResponse { token })),
            Ok(Err(error)) => Err(to_grpc_status(error)),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }

    async fn pod_certificate(
        &self,
        request: Request<PodCertificateRequest>,
    ) -> Result<Response<PodCertificateResponse>, Status> {
        let identity = Identity::from_request(&request)?;
        identity.require_group(NODES_GROUP)?;
        let api = self.0.api.clone();
        let params = request.into_inner();
        self.authorize_node(&identity, &params.cluster_id, &params.node)?;
        let issued = self.0.runtime.spawn(async move { certificate(&api, &params).await }).await;
        issued.map_err(|error| Status::unavailable(error.to_string()))?.map(Response::new).map_err(to_grpc_status)
    }
}

/// Maps an API error to a gRPC code that tells the node whether to try another master.
fn to_grpc_status(error: ApiStatus) -> Status {
    match error.code {
        404 => Status::not_found(error.message),
        500.. => Status::unavailable(error.message),
        _ => Status::failed_precondition(error.message),
    }
}

impl MastersService {
    /// Checks that the node belongs to this cluster and that the certificate is its own and not revoked.
    fn authorize_node(&self, identity: &Identity, cluster_id: &str, node: &str) -> Result<(), Status> {
        let own_id = &self.0.cluster_id;
        if cluster_id != own_id {
            let message = format!("this is cluster {own_id}, the node {node} belongs to {cluster_id}");
            return Err(Status::failed_precondition(message));
        }
        if identity.name != format!("system:node:{node}") {
            return Err(Status::permission_denied(format!("{} may not act as node {node}", identity.name)));
        }
        identity.require_current(&self.0.api.store().view(), Role::Node)
    }

    /// A linearizable view. It stays behind what the node has seen only if all masters' disks were rolled back, which the
    /// node detects.
    async fn first_view(&self, hello: &Hello) -> Result<View, Status> {
        let store = self.0.api.store();
        let view = store.read().await.map_err(|error| Status::unavailable(error.to_string()))?;
        if view.epoch() != hello.epoch || view.revision() >= hello.revision {
            return Ok(view);
        }

        Ok(store.at_least(hello.revision, CATCH_UP_TIMEOUT).await.unwrap_or(view))
    }
}
