//! Starts and stops one host's processes.

mod environment;
mod launch;
mod process;

pub use launch::{LAUNCH, Launch};
pub use process::{HostProcess, child_master, last_lines};
