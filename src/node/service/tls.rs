//! Accepts TLS connections with the host's current credentials.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use raftsman_pki::{Derived, Pems};
use rustls::ServerConfig;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::TcpListenerStream;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed accept, for example for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The connections whose handshake succeeds. Handshakes run concurrently, so a silent client delays no other.
pub(super) fn accept(
    listener: TcpListener,
    config: Derived<Arc<ServerConfig>>,
) -> BoxStream<'static, io::Result<TlsStream<TcpStream>>> {
    let connections = TcpListenerStream::new(listener).filter_map(|accepted| async move {
        if accepted.is_err() {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
        }
        accepted.ok()
    });
    let handshakes =
        connections.map(move |stream| tokio::spawn(handshake(stream, config.get(Pems::grpc_server_config))));
    let established = handshakes.buffer_unordered(usize::MAX).filter_map(|ended| async move {
        ended.ok()?.inspect_err(|error| tracing::debug!(%error, "TLS handshake failed")).ok()
    });
    established.map(Ok).boxed()
}

async fn handshake(stream: TcpStream, config: io::Result<Arc<ServerConfig>>) -> io::Result<TlsStream<TcpStream>> {
    stream.set_nodelay(true)?;
    tokio::time::timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config?).accept(stream)).await?
}
