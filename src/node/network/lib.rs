//! The node's data plane: pod interfaces, routes, Service rules and DNS. It does the work of a CNI plugin, kube-proxy
//! and CoreDNS.
//!
//! This crate contains IPAM for the node's pod CIDR, routed veth pairs, the backends that reach pods on other nodes,
//! the nftables rule sets for Services and NetworkPolicies (`render(desired) -> Ruleset`, then a netlink diff),
//! masquerading, the DNS server and the control plane's virtual IP. The DNS server is a separate process, a re-exec of
//! this binary that outlives the agent.
//!
//! It must not manage containers or namespace lifetimes (`runtime`), talk to masters (`node`), use `unsafe`, or run
//! programs such as nft, iptables or ip.

pub mod boot;
mod dns;
pub mod faults;
mod federation;
pub mod firewall;
mod guard;
pub mod interface;
mod links;
mod linux;
pub mod nft;
mod path_test;
mod policy;
pub mod reset;
mod rules;
mod stub_resolver;
pub mod survey;
mod tunnel;
mod vip;

pub use dns::port_mapping::LISTEN_PORT as RESOLVER_PORT;
pub use dns::{ResolverLauncher, process as resolver, stop as end_resolver};
pub use federation::TUNNEL_PORT as FEDERATION_TUNNEL_PORT;
pub use links::names::host_veth_name;
pub use links::pods::is_host_veth;
pub use links::{check_backend_support, in_user_namespace};
pub use linux::master::{MASTER_ADDRESSES, MasterNetwork};
pub use linux::{LinuxConfig, LinuxNetwork};
#[cfg(any(test, feature = "testing"))]
pub use policy::{Connection, PolicySimulator};
pub use stub_resolver::redirect_stub_resolver;
pub use vip::{ControlPlaneVip, LoadBalancerVips, announcer};
