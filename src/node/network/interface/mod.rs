//! Public interface of the network crate: the traits and values that the node agent uses.

mod desired;
mod error;
mod external_dns;
mod family;
mod federation;
mod network;
mod path_test;
pub mod policy;
mod vip;

pub use desired::{
    Affinity, ClusterHosts, DnsPort, Endpoint, FamilyNetwork, HostPort, NodeNetwork, PeerNode, PeerUpdate,
    PodInterface, Protocol, ServiceEntry, ServiceKey, ServicePort, ServiceUpdate,
};
pub use error::{
    BackendError, Blockage, ControlError, DroppedTraffic, KernelError, MissingFeature, NetworkError, PathError,
    ResolverError, UnreachableNode,
};
pub use external_dns::{CacheLimits, ExternalDnsConfig};
pub use family::{IpFamily, octets};
pub use federation::{RemoteCluster, RemoteClusters, RemoteHealth};
pub use network::{Network, PodAddresses};
pub use path_test::PathTest;
pub use policy::PolicyUpdate;
pub use vip::{ConnectionEvent, SendFrame, SharedAddresses, TcpConnection, VirtualAddress};
