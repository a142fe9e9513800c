//! Machine information and the Node object built from it, like the kubelet's node status setters.

mod log_sinks;
mod machine;
mod network;
mod node;
mod pressure;
mod reporter;
mod storage;

pub use machine::MachineInfo;
pub use node::allocatable;
pub use reporter::{report_csi_drivers, report_node_status};
