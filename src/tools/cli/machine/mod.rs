//! What hosts leave on the machine that runs a command: cgroups, mounts and local clusters. `down`, `reset` and `chaos`
//! find and remove it through this module.

mod cgroups;
mod local_cluster;
mod mounts;

pub use cgroups::Cgroups;
pub use local_cluster::{LocalClusterIdentity, NAMESPACE_DIR, PLAN_FILE, namespace_name};
pub use mounts::{mount_points, real_path, unmount_below, unmount_matching};
