//! Facts about a node's host: where its directories are, what hardware it has, and how much of it is available.
//!
//! The crate only reads. The agent (`node`) and its volumes, devices and monitoring act on what it finds.

mod directories;
mod kubelet_dir;
mod machine;
pub mod pressure;

pub use directories::{image_dir, log_dir, pod_volume_dir, state_dir};
pub use kubelet_dir::{DEFAULT_KUBELET_DIR, KubeletDir};
pub use machine::MachineInfo;
