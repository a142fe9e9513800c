//! Node-pressure eviction (memory, disk, inodes, PIDs), like the kubelet's eviction manager, and graceful node
//! shutdown.
//!
//! [`thresholds::ThresholdTracker`] compares observations with the thresholds over time and does no I/O.
//! [`rank::select_victim`] chooses the pod to evict.

mod admission;
mod graceful_shutdown;
mod manager;
mod rank;
#[cfg(test)]
mod tests;
mod thresholds;

pub use admission::{is_critical, pressure_rejection};
pub use graceful_shutdown::{GracefulShutdown, is_system_stopping};
pub use manager::EvictionManager;
