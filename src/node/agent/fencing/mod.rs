//! Node side of fencing: the lease that lets fenced pods run, and the policy that decides which pods are fenced.
//!
//! Heartbeats renew the lease; while they are late, a dedicated thread does so on a connection of its own. The lease is
//! published where every pod's supervisor can read it.

mod epochs;
mod ledger;
mod monitor;
mod policy;
mod renewer;
mod service;
mod state;
mod tracker;
mod vouches;

pub use epochs::LeaseEpochs;
pub use ledger::VouchLedger;
pub use monitor::FencingMonitor;
pub use policy::NodeFencing;
pub use renewer::LeaseRenewer;
pub use service::FencingService;
pub use state::{LeaseEpoch, LeaseState};
pub use tracker::LeaseTracker;

#[cfg(test)]
mod tests;
