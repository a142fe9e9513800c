//! Opens TLS connections to a member. Those for Raft RPCs are marked as such by ALPN.

use crate::peers::grpc::PEER_ALPN;
use crate::raft::types::Member;
use hyper_util::rt::TokioIo;
use raftsman_pki::{Derived, HostCredentials};
use raftsman_util::coalesce::CoalescingIo;
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

/// The idle time before a TCP keepalive probe, and the time between probes. This is the kernel's minimum.
const TCP_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// An idle connection is closed after this many unanswered probes.
const TCP_KEEPALIVE_PROBES: u32 = 2;

#[derive(Debug, Clone, Copy)]
pub(super) struct ConnectTimeouts {
    pub(super) tcp: Duration,
    /// For the TLS handshake.
    pub(super) handshake: Duration,
}

/// Connects to one member.
#[derive(Clone)]
pub(super) struct PeerConnector {
    config: Arc<Derived<Arc<ClientConfig>>>,
    alpn: &'static [&'static [u8]],
    name: ServerName<'static>,
    address: Arc<str>,
    timeouts: ConnectTimeouts,
}

impl PeerConnector {
    /// A connector whose connections are served on the member's Raft thread.
    pub(super) fn new(tls: &HostCredentials, member: &Member, timeouts: ConnectTimeouts) -> io::Result<Self> {
        // `h2` is negotiated; the first protocol only marks the connection.
        Self::with_alpn(tls, member, timeouts, &[PEER_ALPN, b"h2"])
    }

    /// A connector for long transfers, which are served on the peer port's threads.
    pub(super) fn for_snapshots(tls: &HostCredentials, member: &Member, timeouts: ConnectTimeouts) -> io::Result<Self> {
        Self::with_alpn(tls, member, timeouts, &[b"h2"])
    }

    fn with_alpn(
        tls: &HostCredentials,
        member: &Member,
        timeouts: ConnectTimeouts,
        alpn: &'static [&'static [u8]],
    ) -> io::Result<Self> {
        let config = Arc::new(Derived::new(tls.clone()));
        config.get(|pems| pems.client_config(alpn))?;
        let name = ServerName::try_from(member.name.clone()).map_err(io::Error::other)?;
        Ok(Self { config, alpn, name, address: member.address.as_str().into(), timeouts })
    }

    pub(super) async fn connect(self) -> io::Result<TokioIo<CoalescingIo<TlsStream<TcpStream>>>> {
        let stream = with_timeout(self.timeouts.tcp, TcpStream::connect(&*self.address)).await?;
        stream.set_nodelay(true)?;
        raftsman_sys::cap_tcp_rto(stream.as_fd());
        enable_tcp_keepalive(&stream)?;

        let tls = TlsConnector::from(self.config.get(|pems| pems.client_config(self.alpn))?);
        // A peer that accepts and then hangs would block this connection forever.
        Ok(TokioIo::new(CoalescingIo::new(
            with_timeout(self.timeouts.handshake, tls.connect(self.name, stream)).await?,
        )))
    }
}

fn enable_tcp_keepalive(stream: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new()
        .with_time(TCP_KEEPALIVE_INTERVAL)
        .with_interval(TCP_KEEPALIVE_INTERVAL)
        .with_retries(TCP_KEEPALIVE_PROBES);

    SockRef::from(stream).set_tcp_keepalive(&keepalive)
}

async fn with_timeout<T>(timeout: Duration, connecting: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out = || io::Error::new(io::ErrorKind::TimedOut, "timed out connecting");
    tokio::time::timeout(timeout, connecting).await.map_err(|_| timed_out())?
}
