//! Opens TLS connections for Raft RPCs, marked as such by ALPN.

use crate::config::PeerTls;
use crate::peers::grpc::PEER_ALPN;
use crate::raft::types::Member;
use hyper_util::rt::TokioIo;
use raftsman_util::coalesce::CoalescingIo;
use raftsman_util::tls::{Identity, Trust, client_config};
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

/// Connects to one member.
#[derive(Clone)]
pub(super) struct PeerConnector {
    tls: TlsConnector,
    name: ServerName<'static>,
    address: Arc<str>,
    /// Timeouts for the TCP connection and for the TLS handshake.
    timeouts: (Duration, Duration),
}

impl PeerConnector {
    pub(super) fn new(tls: &PeerTls, member: &Member, timeouts: (Duration, Duration)) -> io::Result<Self> {
        let identity = Identity { certificate: tls.certificate.as_bytes(), key: tls.key.as_bytes() };
        // `h2` is negotiated; the first protocol only marks the connection.
        let alpn: [&[u8]; 2] = [PEER_ALPN, b"h2"];
        let config =
            client_config(Trust::CaBundle(tls.ca.as_bytes()), Some(identity), &alpn).map_err(io::Error::other)?;
        let name = ServerName::try_from(member.name.clone()).map_err(io::Error::other)?;
        Ok(Self { tls: TlsConnector::from(Arc::new(config)), name, address: member.address.as_str().into(), timeouts })
    }

    pub(super) async fn connect(self) -> io::Result<TokioIo<CoalescingIo<TlsStream<TcpStream>>>> {
        let (connect_timeout, handshake_timeout) = self.timeouts;
        let stream = with_timeout(connect_timeout, TcpStream::connect(&*self.address)).await?;
        stream.set_nodelay(true)?;
        raftsman_sys::cap_tcp_rto(stream.as_fd());
        // A peer that accepts and then hangs would block this connection forever.
        Ok(TokioIo::new(CoalescingIo::new(with_timeout(handshake_timeout, self.tls.connect(self.name, stream)).await?)))
    }
}

async fn with_timeout<T>(timeout: Duration, connecting: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out = || io::Error::new(io::ErrorKind::TimedOut, "timed out connecting");
    tokio::time::timeout(timeout, connecting).await.map_err(|_| timed_out())?
}
