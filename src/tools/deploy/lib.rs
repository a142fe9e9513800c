//! `raftsman deploy`: makes a set of machines match a cluster file, over SSH.
//!
//! Each run observes the hosts and the cluster (`observe`), decides without I/O (`plan`), and carries the steps out
//! (`execute`) through `remote`. No progress is recorded, so an interrupted run resumes by running again.

mod addons;
mod authority;
mod command;
mod destroy;
mod execute;
mod input;
mod inventory;
mod named_files;
mod network;
mod observe;
mod plan;
mod problem;
mod progress;
mod remote;
mod session;
mod taints;
mod unit;

pub use command::{DeployOptions, run};
pub use unit::SYSTEMD_UNIT;
