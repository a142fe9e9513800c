//! Interfaces, addresses and routes, managed over rtnetlink.

pub mod backends;
mod conn;
pub mod conntrack;
mod devices;
pub mod host;
mod ipam;
pub mod names;
mod namespace;
mod neighbours;
mod pod_routing;
pub mod pods;
mod routes;
pub mod routing_rules;
mod scratch_namespace;
pub mod sysctl;
mod wireguard;

pub use conn::{Link, RouteConn, address_of};
pub use devices::check_backend_support;
pub use ipam::Ipam;
pub use namespace::Namespace;
pub use pod_routing::{PodRouting, Replacement};
pub use routes::{PROTOCOL, Route};
pub use scratch_namespace::ScratchNamespace;
