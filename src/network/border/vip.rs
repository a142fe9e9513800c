//! The traits by which addresses are carried that move between machines.

use crate::border::NetworkError;
use futures::stream::BoxStream;
use ipnet::IpNet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Sends an Ethernet frame out of an interface. The room that may is `runtime`.
pub type SendFrame = fn(u32, &[u8]) -> io::Result<()>;

/// Sends Ethernet frames of one protocol out of an interface, and gives what comes in of that protocol within a time. Blocks. The
/// room that may is `runtime`.
pub type AskLink = fn(u32, &[Vec<u8>], Duration, &mut dyn FnMut(&[u8])) -> io::Result<()>;

/// A client's connection to an address that moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TcpConnection {
    /// Who has made it.
    pub client: SocketAddr,
    /// Where it was made to.
    pub server: SocketAddr,
}

/// What has become of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tracked {
    /// Its handshake is done.
    Established(TcpConnection),
    /// One side has closed it.
    Ended(TcpConnection),
}

/// An address that one of several machines carries, for as long as it says so.
#[async_trait::async_trait]
pub trait VirtualAddress: Send + Sync + 'static {
    /// Puts it on this machine, or renews it. The kernel takes it away after this time (whole seconds, and up to one
    /// more), whatever has become of this process.
    async fn hold(&self, lifetime: Duration) -> Result<(), NetworkError>;

    /// Tells the link that it is here.
    async fn announce(&self) -> Result<(), NetworkError>;

    /// Takes it away. Not there is fine.
    async fn release(&self) -> Result<(), NetworkError>;

    /// Makes the clients of connections whose other end is dead send a packet, which whoever carries the address now answers
    /// with a reset. A connection that lives takes no harm. It is done several times, over some seconds.
    async fn tickle(&self, connections: Vec<TcpConnection>) -> Result<(), NetworkError>;
}

/// Addresses of which each is carried by one of several machines, as [`VirtualAddress`] is.
#[async_trait::async_trait]
pub trait SharedAddresses: Send + Sync + 'static {
    /// Puts one on this machine, or renews it, for so long.
    async fn hold(&self, address: IpAddr, lifetime: Duration) -> Result<(), NetworkError>;

    /// Tells the link that it is here.
    async fn announce(&self, address: IpAddr) -> Result<(), NetworkError>;

    /// Takes it away. Not there is fine.
    async fn release(&self, address: IpAddr) -> Result<(), NetworkError>;

    /// Those of them that another machine on the link answers for.
    async fn elsewhere(&self, addresses: &[IpAddr]) -> Result<Vec<IpAddr>, NetworkError>;

    /// The connections to them that go through this machine: those that there are, then each change. Ends when one was missed.
    async fn connections(&self, addresses: &[IpAddr]) -> Result<BoxStream<'static, Vec<Tracked>>, NetworkError>;

    /// Stops passing on those of their connections that lead into these ranges, and gives them.
    async fn forget(&self, addresses: &[IpAddr], led_to: &[IpNet]) -> Result<Vec<TcpConnection>, NetworkError>;

    /// As [`VirtualAddress::tickle`]; this machine need not carry their addresses.
    async fn tickle(&self, connections: Vec<TcpConnection>) -> Result<(), NetworkError>;
}
