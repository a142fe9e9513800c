//! The signals of resource pressure (memory, disk, inodes, PIDs), and their current values.

mod observe;
mod signal;

pub use observe::{observe, pid_capacity};
pub use signal::{Condition, Observation, Observations, PressureConditions, Signal};
