//! Service proxy on nftables, the equivalent of kube-proxy. Pure code renders Services into a rule set, diffs it into
//! transactions and encodes those as nf_tables operations.
//!
//! Mirrors the behaviour of Kubernetes' `pkg/proxy/nftables/proxier.go`, with a different layout of the table.

mod balance;
mod diff;
mod encode;
mod family_config;
mod half_open;
mod host_ports;
mod layout;
mod model;
pub mod parts;
mod render;
mod reply_fence;
mod service_cidrs;
mod service_map;
mod source_ranges;
mod stale;
mod table;
mod tables;
mod vxlan_guard;

pub use encode::protocol_number;
pub use family_config::FamilyConfig;
pub use layout::{drop_spoofed_sources, reject};
pub use tables::ServiceTables;

#[cfg(test)]
mod tests;
