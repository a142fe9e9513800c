//! The mechanisms of process and disk faults, for the node agent and the chaos tests. All functions block.

pub mod disk;
mod effect;
pub(crate) mod helper;

pub use effect::{Effect, container_cgroup, kill, limit_writes};
pub use helper::{ActiveEffect, end_stranded};
