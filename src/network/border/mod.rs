//! The room's door: what the node agent asks for.

mod desired;
mod error;
mod family;
mod network;
mod outside;
pub mod policy;
mod vip;

pub use desired::{
    Affinity, Endpoint, FamilyNetwork, HostPort, NodeNetwork, PeerNode, PodInterface, Protocol, ServiceEntry,
    ServiceKey, ServicePort, Services,
};
pub use error::NetworkError;
pub use family::{IpFamily, octets};
pub use network::Network;
pub use outside::{CacheBounds, OutsideNames};
pub use policy::Policies;
pub use vip::{AskLink, SendFrame, SharedAddresses, TcpConnection, Tracked, VirtualAddress};
