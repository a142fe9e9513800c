//! Offline operations on the data directory of a stopped master: recovery and restore.

mod recover;
mod restore;

pub use recover::Recovery;
pub use restore::restore;
