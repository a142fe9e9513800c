//! Peer-to-peer image distribution.

use crate::interface::RuntimeError;
use bytes::Bytes;
use futures::stream::BoxStream;

/// The bytes of a blob, as they arrive.
pub type BlobStream = BoxStream<'static, Result<Bytes, RuntimeError>>;

/// Other hosts, tried before a registry.
#[async_trait::async_trait]
pub trait ImagePeers: Send + Sync + 'static {
    /// Streams a blob of `image` from a byte offset, from a peer that has it or is pulling it. Returns `None` if no
    /// peer does; the caller then uses the registry.
    async fn fetch_blob(&self, image: &str, digest: &str, offset: u64) -> Option<BlobStream>;
}
