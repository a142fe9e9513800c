//! The machine, and the node object that is made of it.

mod machine;
mod network;
mod node;
mod pressure;
mod storage;

pub use machine::Machine;
pub use network::{say_reach, say_unavailable};
pub use node::{allocatable, node_object, says};
pub use pressure::{say_leaving, say_pressure};
pub use storage::{say_directories, say_drivers};
