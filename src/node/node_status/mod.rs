//! Machine information and the Node object built from it, like the kubelet's node status setters.

mod machine;
mod network;
mod node;
mod pressure;
mod storage;

pub use machine::MachineInfo;
pub use network::{set_network_unavailable, set_reachability};
pub use node::{allocatable, build_node, is_up_to_date};
pub use pressure::{set_pressure_conditions, set_shutting_down};
pub use storage::{set_csi_drivers, set_directory_annotations};
