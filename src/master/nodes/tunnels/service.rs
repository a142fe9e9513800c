//! The gRPC service `Tunnels`: masters request tunnels, and nodes open them.

use super::{DIAL_BACK_TIMEOUT, REQUEST_TIMEOUT, STREAM_TIMEOUT, TunnelBroker};
use crate::revoked::until_revoked;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use raftsman_config::Role;
use raftsman_master_base::Identity;
use raftsman_proto::v1::tunnels_server::Tunnels;
use raftsman_proto::v1::{TunnelData, TunnelRequest, TunnelResponse};
use std::io;
use std::sync::Arc;
use tokio::time::timeout;
use tokio_util::io::{ReaderStream, StreamReader};
use tonic::{Request, Response, Status, Streaming};

/// Bytes on their way to the node. Beyond that, HTTP/2 flow control holds the writer back.
const BUFFER_SIZE: usize = 32 << 10;

pub struct TunnelService(pub Arc<TunnelBroker>);

#[tonic::async_trait]
impl Tunnels for TunnelService {
    type OpenStream = BoxStream<'static, Result<TunnelData, Status>>;

    async fn request_tunnel(&self, request: Request<TunnelRequest>) -> Result<Response<TunnelResponse>, Status> {
        let identity = Identity::from_request(&request)?;
        identity.require_current(&self.0.store.view(), Role::Master)?;
        let request = request.into_inner();
        let members = self.0.members.borrow().clone();
        let address = request.dial_back.as_ref().map_or("", |dial_back| dial_back.master.as_str());
        if !members.all.iter().any(|member| member.name == identity.host() && member.address == address) {
            return Err(Status::permission_denied(format!("{address:?} is not the address of {}", identity.host())));
        }
        let delivered = timeout(REQUEST_TIMEOUT + STREAM_TIMEOUT, self.0.streams.deliver(request)).await;
        delivered.map_err(|_| Status::deadline_exceeded("the node's stream is congested"))??;
        Ok(Response::new(TunnelResponse {}))
    }

    async fn open(&self, request: Request<Streaming<TunnelData>>) -> Result<Response<Self::OpenStream>, Status> {
        let identity = Identity::from_request(&request)?;
        identity.require_current(&self.0.store.view(), Role::Node)?;
        let mut inbound = request.into_inner();
        let first = timeout(DIAL_BACK_TIMEOUT, inbound.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("timed out waiting for the tunnel's ID"))??;
        let not_requested = || Status::not_found("this master is not waiting for this tunnel");
        let sender =
            first.and_then(|first| self.0.pending.take(identity.host(), first.id)).ok_or_else(not_requested)?;

        let store = self.0.store.clone();
        let router = self.0.router.clone();
        let revoked = async move { until_revoked(&*store, &router, &identity).await };
        let from_node = inbound.take_until(revoked).map_ok(|message| message.data).map_err(io::Error::other).boxed();
        let (writer, to_node) = tokio::io::duplex(BUFFER_SIZE);
        sender.send(Box::new(tokio::io::join(StreamReader::new(from_node), writer))).map_err(|_| not_requested())?;
        let to_node = ReaderStream::with_capacity(to_node, BUFFER_SIZE);
        Ok(Response::new(to_node.map_ok(|data| TunnelData { id: 0, data }).map_err(Status::from).boxed()))
    }
}
