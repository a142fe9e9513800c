//! The counters that the simulated nodes report to the benchmark.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Counters of all nodes' streams.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Statistics {
    /// For each master, the open streams whose first sync is complete.
    pub(crate) synced: Vec<u32>,
    /// Streams that masters have accepted. More than failovers explain is a sign of overload.
    pub(super) accepted: u64,
    /// Reports and token requests that failed.
    pub(super) failed_requests: u64,
    pub(super) last_error: Option<String>,
}

impl fmt::Display for Statistics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { synced, accepted, failed_requests, last_error } = self;
        let last_error = last_error.as_deref().unwrap_or("none");
        write!(
            f,
            "{synced:?} streams open, {accepted} in total, {failed_requests} failed requests; last error: {last_error}"
        )
    }
}
