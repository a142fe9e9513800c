//! The `ImageStore` gRPC service: image management for administrators.

use super::agent::{guard_panic, list_images, to_status};
use futures::StreamExt as _;
use raftsman_proto::v1::image_store_server::ImageStore;
use raftsman_proto::v1::{Chunk, ImageNames, ListImagesRequest, ListImagesResponse, RemoveRequest, TagRequest};
use raftsman_runtime::interface::{Images, RuntimeError};
use std::io;
use std::sync::Arc;
use tokio_util::io::{StreamReader, SyncIoBridge};
use tonic::{Request, Response, Status, Streaming};

/// Lists, loads, tags and removes the node's images.
#[derive(Clone)]
pub struct ImageStoreService {
    pub images: Arc<dyn Images>,
}

async fn names_response(
    activity: &str,
    work: impl Future<Output = Result<Vec<String>, RuntimeError>>,
) -> Result<Response<ImageNames>, Status> {
    let work = async { work.await.map_err(|error| to_status(&error)) };
    Ok(Response::new(ImageNames { names: guard_panic(activity, work).await? }))
}

#[tonic::async_trait]
impl ImageStore for ImageStoreService {
    async fn list(&self, _request: Request<ListImagesRequest>) -> Result<Response<ListImagesResponse>, Status> {
        list_images(self.images.as_ref()).await
    }

    async fn load(&self, request: Request<Streaming<Chunk>>) -> Result<Response<ImageNames>, Status> {
        let chunks = request.into_inner();
        let archive = chunks.map(|chunk| chunk.map(|chunk| chunk.data).map_err(io::Error::other));
        // The archive is read on a blocking thread.
        let archive = SyncIoBridge::new(StreamReader::new(archive));
        names_response("loading images", self.images.load_from(Box::new(archive))).await
    }

    async fn tag(&self, request: Request<TagRequest>) -> Result<Response<ImageNames>, Status> {
        let TagRequest { image, name } = request.into_inner();
        names_response("tagging an image", async { self.images.tag(&image, &name).await.map(|name| vec![name]) }).await
    }

    async fn remove(&self, request: Request<RemoveRequest>) -> Result<Response<ImageNames>, Status> {
        let image = request.into_inner().image;
        let removed = async { Ok(Vec::from_iter(self.images.remove(&image).await?.then(|| image.clone()))) };
        names_response("removing an image", removed).await
    }
}
