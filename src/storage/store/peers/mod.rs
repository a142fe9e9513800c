//! Communication between masters: the protocol ([`Transport`]), its clients ([`NetworkFactory`], proposals and reads)
//! and its server ([`PeerHandler`]). The transport is gRPC over mutual TLS, or a simulated network.

mod admission;
mod foreign;
pub(crate) mod grpc;
mod handler;
mod leader_contact;
mod network;
mod quorum_loss;
mod receive;
mod revocable;
mod send;
#[cfg(test)]
mod tests;
mod transport;
mod window;

pub(crate) use admission::{Caller, RequestKind};
pub(crate) use foreign::{ForeignCaller, ForeignCallers};
pub use grpc::{MASTERS, PeerPort, PeersService};
pub(crate) use handler::{HandlerError, PeerHandler};
pub(crate) use leader_contact::{FormerLeader, LeaderContacts};
pub(crate) use network::NetworkFactory;
pub(crate) use transport::{Append, AppendResponse, BoxedStream, Peer, PeerError, PeerIdentity, Transport};
pub(crate) use window::Window;
