//! The file system traits, and what the store adds to them.

#[cfg(test)]
pub(crate) mod faulty;

pub use raftsman_raft::files::*;

/// Repair instructions, appended to errors about a corrupt data directory.
pub(crate) const REPAIR_HINT: &str = "To repair it, stop this master, remove the directory `store` below its `dataDir` (and nothing else), and start it again: it catches up from the other masters (restore a single-master cluster from a backup)";
