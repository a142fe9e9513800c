//! Opens reverse tunnels to masters that cannot dial this node.
//!
//! A tunnel names no destination. The node's gRPC server treats it as an accepted connection, with its own mutual TLS.

use super::{ConnectError, Identity, connect_channel};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _, TryStreamExt as _, future};
use raftsman_proto::v1::tunnels_client::TunnelsClient;
use raftsman_proto::v1::{DialBack, TunnelData};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::broadcast;
use tokio_stream::wrappers::BroadcastStream;
use tokio_util::io::{ReaderStream, StreamReader};

/// Tunnels that are opened at a time. As many requests can wait; one more replaces the oldest.
const MAX_PENDING: usize = 16;
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Closes the tunnel to a master that has vanished.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Bytes on their way to the master. Beyond that, HTTP/2 flow control holds the writer back.
const BUFFER_SIZE: usize = 32 << 10;

/// A byte stream to a client of the node's gRPC server.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// The queue of masters' requests, from the node's stream to its gRPC server.
pub struct TunnelRequests(broadcast::Sender<DialBack>);

impl Default for TunnelRequests {
    fn default() -> Self {
        Self(broadcast::Sender::new(MAX_PENDING))
    }
}

impl TunnelRequests {
    /// Queues a request, unless it names an address other than one of `masters`.
    pub(super) fn push(&self, request: DialBack, masters: &[String]) {
        if masters.contains(&request.master) {
            // Fails only after the server has stopped.
            let _ = self.0.send(request);
        } else {
            tracing::warn!(address = request.master, "refusing to open a tunnel to a host that is not a master");
        }
    }

    /// Opens a tunnel for each later request.
    pub fn tunnels(&self, identity: Identity) -> BoxStream<'static, Box<dyn Transport>> {
        let requests = BroadcastStream::new(self.0.subscribe()).filter_map(|request| future::ready(request.ok()));
        let opened = requests.map(move |request| open_or_log(identity.clone(), request)).buffer_unordered(MAX_PENDING);
        opened.filter_map(future::ready).boxed()
    }
}

/// A tunnel to a master cannot be opened.
#[derive(Debug, thiserror::Error)]
enum TunnelError {
    #[error(transparent)]
    Endpoint(#[from] tonic::transport::Error),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("{}", .0.message())]
    Refused(#[from] Box<tonic::Status>),
    #[error("timed out")]
    Timeout,
}

async fn open_or_log(identity: Identity, request: DialBack) -> Option<Box<dyn Transport>> {
    let opened = tokio::time::timeout(OPEN_TIMEOUT, open(&identity, &request)).await;
    let opened = opened.unwrap_or(Err(TunnelError::Timeout));
    opened
        .inspect_err(|error| {
            tracing::info!(master = request.master, error = error.to_string(), "failed to open a tunnel")
        })
        .ok()
}

async fn open(identity: &Identity, request: &DialBack) -> Result<Box<dyn Transport>, TunnelError> {
    let endpoint = identity.endpoint(&request.master)?;
    let endpoint = endpoint.http2_keep_alive_interval(KEEPALIVE_INTERVAL).keep_alive_while_idle(true);
    let mut client = TunnelsClient::new(connect_channel(&endpoint).await?);
    let (writer, to_master) = tokio::io::duplex(BUFFER_SIZE);
    let response = client.open(messages(request.id, to_master)).await.map_err(Box::new)?;
    let from_master = response.into_inner().map_ok(|message| message.data).map_err(io::Error::other);
    Ok(Box::new(tokio::io::join(StreamReader::new(from_master), writer)))
}

/// The tunnel's ID, and then everything that is read from `bytes`.
fn messages(id: u64, bytes: tokio::io::DuplexStream) -> impl Stream<Item = TunnelData> + Send + 'static {
    let chunks = ReaderStream::with_capacity(bytes, BUFFER_SIZE).filter_map(|chunk| future::ready(chunk.ok()));
    stream::iter([TunnelData { id, ..TunnelData::default() }]).chain(chunks.map(|data| TunnelData { id: 0, data }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_that_name_a_master_are_queued() {
        let requests = TunnelRequests::default();
        let masters = ["192.0.2.1:6444".to_owned()];
        let mut queue = requests.0.subscribe();
        for (id, address) in [(1, "192.0.2.9:6444"), (2, "192.0.2.1:22"), (3, ""), (4, "192.0.2.1:6444")] {
            requests.push(DialBack { master: address.to_owned(), id }, &masters);
        }
        assert_eq!(queue.try_recv().unwrap().id, 4);
        assert!(queue.is_empty());
    }
}
