//! The API objects as a node sees them: the [`cache`] of those that the masters have sent, and what a [`pod`] means to the
//! node.
//!
//! The agent (`node`) and its volumes, devices and monitoring all read objects through this crate. It does no I/O and
//! starts no task.

pub mod cache;
pub mod pod;
pub mod time;
