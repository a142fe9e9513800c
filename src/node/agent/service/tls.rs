//! Accepts TLS connections, from the node's port and from tunnels, with the host's current credentials.
//!
//! The port serves gRPC, which requires a client certificate, and the kubelet API. ALPN tells their clients apart.

use crate::stream::Transport;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use raftsman_node_monitoring::kubelet_api::KubeletApi;
use raftsman_pki::{Derived, Pems};
use raftsman_util::task;
use rustls::ServerConfig;
use rustls::server::{Acceptor, ClientHello};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::{Connected, TcpConnectInfo};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed accept, for example for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Stands for the client's address on a tunnel.
const TUNNEL_SOURCE: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The gRPC connections whose handshake succeeds. Handshakes run concurrently, so a silent client delays no other. The
/// kubelet API serves all other connections, until `shutdown`.
pub(super) fn accept(
    listener: TcpListener,
    tunnels: BoxStream<'static, Box<dyn Transport>>,
    config: Derived<Arc<ServerConfig>>,
    kubelet_api: Arc<KubeletApi>,
    shutdown: CancellationToken,
) -> BoxStream<'static, io::Result<TlsStream<Connection>>> {
    let accepted = TcpListenerStream::new(listener).filter_map(|accepted| async move {
        if accepted.is_err() {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
        }
        let stream = accepted.ok()?;
        stream.set_nodelay(true).ok()?;
        let source = stream.peer_addr().ok()?.ip();
        Some((Connection(Box::new(stream)), source))
    });
    let connections = stream::select(accepted, tunnels.map(|tunnel| (Connection(tunnel), TUNNEL_SOURCE)).boxed());

    let handshakes = connections.map(move |(stream, source)| {
        let config = config.get(Pems::grpc_server_config);
        task::spawn(handshake(stream, source, config, Arc::clone(&kubelet_api), shutdown.clone()))
    });
    let established = handshakes.buffer_unordered(usize::MAX).filter_map(|ended| async move {
        ended.ok()?.inspect_err(|error| tracing::debug!(%error, "TLS handshake failed")).ok().flatten()
    });

    established.map(Ok).boxed()
}

/// `None` if the connection was passed to the kubelet API.
async fn handshake(
    stream: Connection,
    source: IpAddr,
    config: io::Result<Arc<ServerConfig>>,
    kubelet_api: Arc<KubeletApi>,
    shutdown: CancellationToken,
) -> io::Result<Option<TlsStream<Connection>>> {
    let start = timeout(HANDSHAKE_TIMEOUT, LazyConfigAcceptor::new(Acceptor::default(), stream)).await??;
    if !is_grpc(&start.client_hello()) {
        task::spawn(async move { shutdown.run_until_cancelled(kubelet_api.serve(start, source)).await });
        return Ok(None);
    }

    timeout(HANDSHAKE_TIMEOUT, start.into_stream(config?)).await?.map(Some)
}

/// gRPC needs HTTP/2 and offers nothing older. HTTP clients also offer HTTP/1.1, or do not use ALPN.
fn is_grpc(hello: &ClientHello<'_>) -> bool {
    let offers = |protocol: &[u8]| hello.alpn().into_iter().flatten().any(|offered| offered == protocol);
    offers(b"h2") && !offers(b"http/1.1")
}

/// A TCP connection or a tunnel.
pub(super) struct Connection(Box<dyn Transport>);

impl Connected for Connection {
    /// `Request::peer_certs` finds the client's certificate only with this type. No service reads the addresses.
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        TcpConnectInfo { local_addr: None, remote_addr: None }
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
