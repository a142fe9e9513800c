//! Peer-to-peer image distribution: serves blobs to other nodes and acts as the rendezvous for nodes that pull the same
//! blob.

use super::agent::{Chunks, guard_panic, to_status};
use crate::images::Rendezvous;
use futures::StreamExt as _;
use parking_lot::Mutex;
use raftsman_proto::v1::layers_server::Layers;
use raftsman_proto::v1::{Chunk, ContentRequest, MeetRequest, MeetResponse};
use raftsman_runtime::interface::Images;
use std::sync::Arc;
use std::time::Instant;
use tonic::{Request, Response, Status};

/// The `Layers` gRPC service.
#[derive(Clone)]
pub struct LayersService {
    pub images: Arc<dyn Images>,
    /// Tracks which nodes are pulling which blob.
    pub rendezvous: Arc<Mutex<Rendezvous>>,
}

#[tonic::async_trait]
impl Layers for LayersService {
    type ContentStream = Chunks;

    async fn content(&self, request: Request<ContentRequest>) -> Result<Response<Chunks>, Status> {
        let ContentRequest { digest, from } = request.into_inner();
        let content = async { self.images.serve_blob(&digest, from).await.map_err(|error| to_status(&error)) };
        let activity = format!("serving blob {digest} to another node");
        let content = guard_panic(&activity, content).await?;
        let content = content.ok_or_else(|| Status::not_found(format!("blob {digest} not found")))?;
        let chunks = content.map(|data| data.map(|data| Chunk { data }).map_err(|error| to_status(&error)));
        Ok(Response::new(chunks.boxed()))
    }

    async fn meet(&self, request: Request<MeetRequest>) -> Result<Response<MeetResponse>, Status> {
        let MeetRequest { digest, node } = request.into_inner();
        let nodes = self.rendezvous.lock().join(&digest, &node, Instant::now());
        Ok(Response::new(MeetResponse { nodes }))
    }
}
