//! Networking of local clusters over netlink: namespaces, the bridge, the hosts' veth links and NAT for egress.

mod cut;
mod egress;
mod links;
mod namespace;

pub use cut::Cut;
pub use egress::Egress;
pub use links::{Links, LinksError};
pub use namespace::{Namespaces, enter};
