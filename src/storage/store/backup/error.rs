//! Why a restore or a recovery was refused or failed. Callers receive these in [`StoreError::Storage`].

use openraft::errors::NodeNotFound;
use raftsman_api::release::OLDEST_RELEASE;
use raftsman_state::Key;
use raftsman_state::store::StoreError;
use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub(super) enum RestoreError {
    #[error("a restore into {directory} was interrupted: empty that directory and restore again")]
    Interrupted { directory: PathBuf },
    #[error(
        "data directory {directory} holds data already: a backup can only be restored into an empty one; move it away first"
    )]
    NotEmpty { directory: PathBuf },
    #[error(
        "{} of this cluster answer and hold data: a backup can only be restored into a new cluster; stop them and empty DATA_DIR/store on each first",
        masters.join(" and ")
    )]
    PeersHaveData { masters: Vec<String> },
    #[error(
        "{master} still runs, with a release older than {OLDEST_RELEASE}: stop it and empty its DATA_DIR/store first"
    )]
    OldMasterRuns { master: String },
    /// The revision is newer than the backup, or belongs to two objects.
    #[error("the backup is corrupt: {key} has the invalid revision {revision}")]
    InvalidRevision { key: Key, revision: u64 },
    #[error("data directory {directory}: {source}")]
    List { directory: PathBuf, source: io::Error },
    #[error("{staging}: {source}")]
    RemoveStaging { staging: PathBuf, source: io::Error },
    /// Some of the restored files may be in the data directory.
    #[error("{directory}: {source}; empty it and restore again")]
    MoveContents { directory: PathBuf, source: io::Error },
    #[error("{directory}: {source}")]
    Rename { directory: PathBuf, source: io::Error },
}

#[derive(Debug, thiserror::Error)]
pub(super) enum RecoveryError {
    #[error("data directory {directory} holds nothing to recover")]
    Empty { directory: PathBuf },
    #[error("the log does not hold entry {index}, which the state needs: cannot recover from this member")]
    MissingEntry { index: u64 },
    #[error(
        "{} of {voters} voters answer ({}), and {quorum} are a quorum{}: no recovery is needed; start this master instead",
        reachable.len(),
        reachable.join(", "),
        if *is_voter { " with this one" } else { "" }
    )]
    QuorumReachable {
        /// The names of the other voters that responded.
        reachable: Vec<String>,
        voters: usize,
        quorum: usize,
        /// Whether this member counts towards the quorum.
        is_voter: bool,
    },
    #[error("{master} still runs, with a release older than {OLDEST_RELEASE}: stop it, then recover again")]
    OldMasterRuns { master: String },
    #[error("failed to build the member records: {0}")]
    MemberRecords(#[source] serde_json::Error),
    #[error("invalid membership: {0}")]
    Membership(#[source] NodeNotFound<u64>),
}

impl From<RestoreError> for StoreError {
    fn from(error: RestoreError) -> Self {
        Self::storage(error)
    }
}

impl From<RecoveryError> for StoreError {
    fn from(error: RecoveryError) -> Self {
        Self::storage(error)
    }
}
