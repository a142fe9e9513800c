//! The master process: wires the other crates together.
//!
//! This crate decides what a master runs and in which order: [`run`] starts and stops it, and the leader tasks start and
//! stop with leadership. It also has the other ways to use the same parts: a [`Standalone`] API server, and [`restore`] and
//! [`Recovery`] on the data directory of a stopped master.
//!
//! The parts themselves are in the `raftsman-master-*` crates. Their names share this crate's as a prefix, so the log filter
//! `raftsman_master` selects all of them.

mod error;
mod key_migration;
mod leader_service;
mod leader_tasks;
mod level;
mod offline;
mod operations;
mod serve;
mod standalone;
mod store_config;
mod tiebreaker;
mod window;

pub use error::{ConfigError, MasterError, RangeMismatch, StopReason};
pub use offline::{Recovery, restore};
pub use raftsman_master_backups::ScheduledBackups;
pub use raftsman_pki::Pems;
pub use serve::run;
pub use standalone::{Standalone, StandaloneConfig, StandaloneError};
pub use window::check_window;
