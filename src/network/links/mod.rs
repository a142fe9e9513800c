//! Interfaces, addresses and routes, by route netlink.

pub mod backends;
mod conn;
mod devices;
mod fabric;
mod guest;
pub mod host;
mod ipam;
mod lookups;
mod names;
mod namespace;
mod neighbours;
pub mod pods;
pub mod sysctl;
mod wireguard;

pub use conn::{Conn, Link, PROTOCOL, address, failed};
pub use devices::can;
pub use fabric::Fabric;
pub use guest::Guest;
pub use ipam::Ipam;
pub use namespace::Namespace;
