//! One machine's network: pod interfaces, routes, service rules and the resolver.
//!
//! What lives here: address management of the node's pod CIDR, routed veth pairs, the backends that lead to other nodes' pods, the nftables rule sets of
//! services and of network policies (`render(desired) -> Ruleset`, then a netlink diff), masquerade, the DNS server, the control plane's
//! virtual address. What must not: containers and
//! namespaces' lives (`runtime`), streams to masters (`node`), `unsafe`, and any program such as nft, iptables or ip. The
//! resolver is a process of its own: this binary run again, which outlives the agent.

pub mod border;
mod dns;
pub mod firewall;
mod links;
mod linux;
mod nft;
mod policy;
mod rules;
mod stub_resolver;
mod tunnel;
mod vip;

pub use dns::{ResolverProgram, end as end_resolver, process as resolver};
pub use links::can;
pub use linux::{LinuxConfig, LinuxNetwork};
#[cfg(any(test, feature = "testing"))]
pub use policy::{Connection, PolicyTrial};
pub use stub_resolver::redirect_stub_resolver;
pub use vip::{LinkAddress, LinkAddresses, carry};
