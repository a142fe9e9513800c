//! Why a job failed. The leader records the message.

use raftsman_restic::ResticError;
use std::io;
use std::path::PathBuf;
use tokio::task::JoinError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum JobError {
    #[error("the node does not have the volume {0}")]
    UnknownVolume(String),
    #[error("the directory {} is missing or was emptied", .0.display())]
    NoData(PathBuf),
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Restic(#[from] ResticError),
    #[error(transparent)]
    Replicated(#[from] raftsman_node_replicated::MountError),
    #[error("a replicated volume was not flushed within {0:?}; see `raftsman volume list`")]
    FlushTimedOut(std::time::Duration),
    #[error("unexpected output of restic {0}")]
    Output(&'static str),
    #[error("the job was cancelled")]
    Cancelled,
    #[error(transparent)]
    Task(#[from] JoinError),
}
