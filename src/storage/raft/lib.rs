//! What every Raft group needs besides its state machine and its network: the write-ahead [`log`], the [`files`] that it
//! is written to, a runtime ([`rt`]) that a simulation can replace, and simulated disks ([`sim`]).
//!
//! The masters' store and replicated volumes both build on it. It knows neither: a command is opaque bytes.

pub mod alarm;
pub mod codec;
pub mod files;
pub mod log;
pub mod messages;
pub mod rt;
pub mod sim;
pub mod types;
