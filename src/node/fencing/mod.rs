//! Node side of fencing: the lease that lets fenced pods run, and the policy that decides which pods are fenced.
//!
//! The lease is renewed on a dedicated thread and connection, or in a large cluster by heartbeats. It is published where
//! every pod's supervisor can read it.

mod ledger;
mod monitor;
mod policy;
mod renewer;
mod service;
mod state;
mod tracker;
mod vouches;

pub use ledger::VouchLedger;
pub use monitor::FencingMonitor;
pub use policy::{NodeFencing, has_started};
pub use renewer::LeaseRenewer;
pub use service::FencingService;
pub use state::{LeaseEpoch, LeaseState};
pub use tracker::LeaseTracker;

#[cfg(test)]
mod tests;
