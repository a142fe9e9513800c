//! Traits for virtual IPs (VIPs), which move between hosts.

use crate::interface::NetworkError;
use futures::stream::BoxStream;
use ipnet::IpNet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Sends an Ethernet frame on an interface. [`raftsman_sys::send_frame`], except in tests that record the frames.
pub type SendFrame = fn(u32, &[u8]) -> io::Result<()>;

/// A client's TCP connection to a VIP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TcpConnection {
    pub client: SocketAddr,
    pub server: SocketAddr,
}

/// A state change of a tracked connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionEvent {
    /// The handshake completed.
    Established(TcpConnection),
    /// One side closed the connection.
    Closed(TcpConnection),
}

/// A VIP that one of several hosts holds for as long as it keeps renewing it.
#[async_trait::async_trait]
pub trait VirtualAddress: Send + Sync + 'static {
    /// Adds or renews the address on this host. The kernel removes it after `lifetime` (whole seconds, plus up to one
    /// more), even if this process has died.
    async fn hold(&self, lifetime: Duration) -> Result<(), NetworkError>;

    /// Announces the address on the link.
    async fn announce(&self) -> Result<(), NetworkError>;

    /// Removes the address. Succeeds if it is absent.
    async fn release(&self) -> Result<(), NetworkError>;

    /// Sends tickle ACKs: each client whose server is dead replies with a packet, which the VIP's current holder
    /// answers with a reset. Live connections are unaffected. Repeated several times over a few seconds.
    async fn tickle(&self, connections: Vec<TcpConnection>) -> Result<(), NetworkError>;
}

/// A set of VIPs, each held by one of several hosts like a [`VirtualAddress`].
#[async_trait::async_trait]
pub trait SharedAddresses: Send + Sync + 'static {
    /// Adds or renews an address on this host for `lifetime`.
    async fn hold(&self, address: IpAddr, lifetime: Duration) -> Result<(), NetworkError>;

    /// Announces the address on the link.
    async fn announce(&self, address: IpAddr) -> Result<(), NetworkError>;

    /// Removes the address. Succeeds if it is absent.
    async fn release(&self, address: IpAddr) -> Result<(), NetworkError>;

    /// Returns those of `addresses` for which another host on the link responds.
    async fn find_conflicts(&self, addresses: &[IpAddr]) -> Result<Vec<IpAddr>, NetworkError>;

    /// Streams the connections to `addresses` that pass through this host: the current ones, then each change. The
    /// stream ends if an event was missed.
    async fn connections(&self, addresses: &[IpAddr])
    -> Result<BoxStream<'static, Vec<ConnectionEvent>>, NetworkError>;

    /// Stops forwarding the connections to `addresses` whose backend is in `backend_cidrs`, and returns them.
    async fn flush_connections(
        &self,
        addresses: &[IpAddr],
        backend_cidrs: &[IpNet],
    ) -> Result<Vec<TcpConnection>, NetworkError>;

    /// Like [`VirtualAddress::tickle`]. This host need not hold the connections' addresses.
    async fn tickle(&self, connections: Vec<TcpConnection>) -> Result<(), NetworkError>;
}
