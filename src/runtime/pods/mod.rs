//! The agent's side: [`LocalPods`] implements [`crate::border::Pods`] by the files of a state directory and one
//! supervisor per pod.

mod adopt;
mod app_armor;
mod client;
mod config;
mod events;
mod exec;
mod files;
#[cfg(test)]
mod golden_tests;
mod ids;
mod io;
mod lifecycle;
mod local;
mod log_place;
mod logs;
pub(crate) mod logview;
mod mount_guard;
mod mounts;
mod nursery;
mod pidfd;
mod pipes;
mod plan;
mod promise;
mod purge;
mod resize;
mod rootfs;
mod run;
mod seccomp;
mod staging;
mod status;
mod stop;
mod users;

pub use app_armor::has_app_armor;
pub use config::PodsConfig;
pub use local::LocalPods;
pub(crate) use promise::PromisePage;
pub use purge::purge;
