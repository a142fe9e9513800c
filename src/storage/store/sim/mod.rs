//! Deterministic simulation: real store members on simulated disks, network, clocks and random numbers, all derived
//! from one seed.
//!
//! A [`World`] runs on its own executor ([`run`]): one thread, a task order chosen by the seed, and time that jumps
//! from event to event. The same seed gives the same run. Only [`crate::environment`] is simulated; everything above it
//! (Raft, log, state machine, forwarding, reads, bootstrap, background tasks) is production code. This module is never
//! part of a real master.

pub mod bootstrap;
mod engine;
mod entries;
mod link;
mod network;
mod peer;
mod trace;
mod world;

pub use entries::EntryDigest;
pub use link::NetworkFaults;
pub use raftsman_raft::sim::{Crash, DiskFaults, Loss, SimRng, Task, elapsed, run, sleep, spawn, timeout};
pub use world::{Client, ClockSkew, World};

pub use crate::rt::Stuck;
