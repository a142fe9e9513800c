//! Store errors, distinguished by what the caller may assume about the write.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// No leader or quorum was available before the timeout. Nothing was written.
    #[error("no leader: {0}")]
    NoLeader(String),
    /// The outcome of a write was not learned in time. It may or may not be applied.
    #[error("the outcome of the write is unknown after {waited:?}: {reason}")]
    Unknown { waited: Duration, reason: String },
    /// This member did not reach the requested revision in time (504 `ResourceVersionTooLarge`).
    #[error("this master is at revision {current}, but {requested} was requested")]
    Behind { requested: u64, current: u64 },
    /// The queues are full; retry later (429).
    #[error("too many requests: {0}")]
    Overloaded(String),
    /// The write exceeds the size limit of every member. Nothing was written, and a retry cannot succeed (413).
    #[error("the write of {bytes} bytes exceeds the limit of {limit}: nothing was written; split it")]
    TooLarge { bytes: usize, limit: usize },
    /// The write would grow a store that is over its quota or short of disk space; nothing was written (507).
    #[error("{0}")]
    Full(String),
    /// This member's storage failed. It does not serve until it is repaired.
    ///
    /// The cause is the implementation's own error, shared by all requests that it fails.
    #[error("storage failed: {0}")]
    Storage(#[source] Arc<dyn Error + Send + Sync>),
    /// The stored data needs a higher feature level than this binary has.
    #[error(
        "this binary is older (level {supported}) than the cluster's level, {required}: install the version that the other masters run and restart it"
    )]
    TooOld {
        /// The cluster's level.
        required: u32,
        /// This binary's level.
        supported: u32,
    },
    /// This member was removed from the cluster. Its ID is never reused.
    #[error(
        "this master was removed from the cluster ({0}); to rejoin as a new member, save any volumes in DATA_DIR/node/local-path, remove its configuration file and data directory, and run `raftsman serve --join` with a new token"
    )]
    Removed(String),
    /// This member is about to be removed from the cluster: nothing was written.
    #[error("this master is being removed from the cluster and accepts no more writes: retry on another master")]
    Leaving,
    /// This follower's disk is stalled. Nothing was written, and it cannot apply other members' writes.
    #[error("this master's disk does not answer: retry on another master")]
    Stalled,
    /// The member is shutting down.
    #[error("this master is shutting down")]
    Closed,
}

impl StoreError {
    /// Wraps a cause in [`Self::Storage`].
    pub fn storage(cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Storage(cause.into().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    #[test]
    fn storage_error_keeps_its_cause() {
        let error = StoreError::storage(io::Error::new(io::ErrorKind::StorageFull, "disk full"));
        assert_eq!(error.to_string(), "storage failed: disk full");
        assert_eq!(error.source().unwrap().to_string(), "disk full");

        let StoreError::Storage(cause) = error else { panic!("{error:?}") };
        assert_eq!(cause.downcast_ref::<io::Error>().map(io::Error::kind), Some(io::ErrorKind::StorageFull));
    }
}
