//! Why a backup or restore of volumes failed. The messages go into the records, and from there to people.

use crate::error::{FileError, KeyError};
use raftsman_restic::ResticError;
use raftsman_s3::S3Error;
use raftsman_state::store::StoreError;
use std::path::PathBuf;
use std::time::Duration;
use tokio::task::JoinError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error("backups of volumes are off; set backup.volumes on every master")]
    Disabled,
    #[error("backups of volumes need cluster level {0}; finish the upgrade")]
    Level(u32),
    #[error(
        "backup.dir {} shows no sign of master {master}; all masters must share it, and have backup.volumes set",
        directory.display()
    )]
    NotShared { directory: PathBuf, master: String },
    #[error(
        "the cluster that this one was restored from has run since, so nothing is written to its backups; for a trial, set \
         backup.enabled: false; otherwise stop that cluster and delete {0}"
    )]
    OriginalHasRun(String),
    #[error("the cluster that this one was restored from may still run; that is known in {0:?}")]
    OriginalMayRun(Duration),

    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the records of volume backups changed meanwhile")]
    Conflict,
    #[error("the record {key} is not valid: {source}")]
    Record { key: String, source: serde_json::Error },
    #[error("{0}")]
    Api(String),

    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    S3(Box<S3Error>),
    #[error("on the leader: {0}")]
    Restic(#[from] ResticError),
    #[error("there is no repository at {0}")]
    NoRepository(String),
    #[error("the snapshot is no longer in {0}; retention may have removed it")]
    NoSnapshot(String),
    #[error("the repository failed its check: {0}")]
    Damaged(String),
    #[error(transparent)]
    Passphrase(#[from] KeyError),

    #[error("node {node}: {message}")]
    Node { node: String, message: String },
    #[error("the copy did not end within {0:?}")]
    TimedOut(Duration),
    #[error("{error}; the storage reported: {storage}")]
    WithStorage { error: Box<VolumeError>, storage: String },
    #[error(transparent)]
    Task(#[from] JoinError),
}

impl From<S3Error> for VolumeError {
    fn from(error: S3Error) -> Self {
        Self::S3(Box::new(error))
    }
}
