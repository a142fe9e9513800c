//! Simulated disks, random numbers and tasks, all derived from one seed. Never part of a real member.

mod content;
mod disk;
mod file;
mod rng;
mod task;
mod tree;

pub use disk::{Crash, DiskFaults, Loss, SimDisk};
pub use rng::SimRng;
pub use task::{Task, elapsed, run, sleep, spawn, timeout};
pub use tree::{DiskAccess, SimTree};
