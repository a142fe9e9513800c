//! Offline operations on a data directory: restoring a backup, and forced recovery from quorum loss (like etcd's
//! `--force-new-cluster`).

mod epoch;
mod error;
mod offline;
mod recover;
mod restore;

pub use recover::{LostVoter, Recovery, RecoveryPlan};
pub(crate) use restore::check_complete;
pub use restore::{RestoreSummary, restore};
