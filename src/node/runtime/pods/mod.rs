//! The agent side of the runtime: [`LocalPods`] implements [`crate::interface::Pods`] with a state directory and one
//! supervisor process per pod.

mod app_armor;
mod client;
mod config;
mod container;
mod deleted_files;
mod etc_files;
mod events;
mod exec;
mod freeze;
mod full_disk;
mod held_socket;
mod id_ranges;
mod io;
mod late_fencing;
mod lease_page;
mod local;
pub(crate) mod log_filter;
mod log_paths;
mod logs;
mod monitor;
mod mount_guard;
mod mounts;
mod nursery;
mod oci;
mod outdated;
mod pidfd;
mod pipes;
mod purge;
mod resize;
mod rootfs;
mod sandbox;
mod seccomp;
mod spec_files;
mod staging;
mod status;
mod stop;
#[cfg(test)]
mod tests;
mod users;
mod volume_lease;

pub use app_armor::has_app_armor;
pub use config::PodsConfig;
pub use freeze::FrozenPod;
pub use held_socket::held_socket;
pub(crate) use lease_page::LeasePage;
pub use local::LocalPods;
pub use purge::{discard_spilled_records, purge};
pub use volume_lease::VolumeLease;
