//! NetworkPolicy enforcement with nftables. Pure code turns the pods' isolation into chains and sets, then into
//! incremental changes, which are applied to nf_tables.
//!
//! The first packet of a connection is looked up by its source and by its destination. If either is an isolated pod of
//! this node, the packet traverses one chain with everything that the pod's policies allow. Pods with the same policies
//! share a chain, and all chains share the peer sets, so one pod address is one set element.

mod encode;
mod model;
mod owned;
mod ranges;
mod render;
#[cfg(any(test, feature = "testing"))]
mod simulator;
mod state;
mod table;
mod tables;

pub use encode::interval_elements;
pub use owned::OwnedTables;
pub use ranges::{block_ranges, merge};
#[cfg(any(test, feature = "testing"))]
pub use simulator::{Connection, PolicySimulator};
pub use tables::PolicyTables;

#[cfg(test)]
mod tests;
