//! Builds the Node object and reports it, like the kubelet's node status setters.

mod csi_node;
mod full_disk;
mod log_sinks;
mod network;
mod node;
mod pressure;
mod reporter;
mod storage;
mod trigger;

pub use csi_node::report_csi_drivers;
pub use node::allocatable;
pub use reporter::StatusReporter;
pub use trigger::StatusTrigger;
