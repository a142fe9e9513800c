//! Why a scheduled backup failed. The messages go to the log and to `raftsman status`.

use crate::volumes::VolumeError;
use raftsman_backup::BackupError;
use raftsman_pki::PkiError;
use raftsman_s3::S3Error;
use std::error::Error;
use std::io;
use std::path::PathBuf;
use tokio::task::JoinError;

#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub(crate) struct FileError {
    pub(crate) path: PathBuf,
    pub(crate) source: io::Error,
}

/// Why the passphrase of a backup, or the keys that it includes, are not available.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    #[error("backup.passphraseFile {0}")]
    ReadPassphrase(#[source] FileError),
    #[error("backup.passphraseFile {}: {source}", path.display())]
    InvalidPassphrase { path: PathBuf, source: BackupError },
    /// `backup.key`, or the key for encryption at rest.
    #[error(transparent)]
    ReadKeyFile(#[from] FileError),
    #[error(transparent)]
    Generate(BackupError),
    #[error(transparent)]
    SaveKeyFile(PkiError),
    /// The CA and service account keys.
    #[error(transparent)]
    ClusterKeys(Box<dyn Error + Send + Sync>),
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// A failure of the backups in this master's directory.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LocalError {
    #[error(transparent)]
    Lease(Box<VolumeError>),
    #[error(transparent)]
    Keys(#[from] KeyError),
    #[error(
        "new backups lack the cluster's keys, and those that have them are kept: {reason}; repair the file, or copy it from another master"
    )]
    WithoutKeys { reason: String },
    /// The directory cannot be listed, or its disk has too little space.
    #[error(transparent)]
    Directory(FileError),
    #[error("{}: {source}", directory.display())]
    Write { directory: PathBuf, source: BackupError },
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Delete(Vec<FileError>),
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// A failure of the backups in the S3 bucket.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BucketError {
    #[error(transparent)]
    Lease(Box<VolumeError>),
    #[error(transparent)]
    Open(S3Error),
    #[error("failed to list backups: {0}")]
    List(#[source] S3Error),
    #[error(transparent)]
    Keys(#[from] KeyError),
    #[error(transparent)]
    Write(BackupError),
    #[error(transparent)]
    LastPart(io::Error),
    #[error("failed to upload: {0}")]
    Upload(#[source] S3Error),
    #[error("failed to verify {key}: {source}")]
    Verify { key: String, source: Box<VerifyError> },
    #[error("the uploaded backup read back differently: {0}")]
    ReadBack(#[source] Defect),
    #[error("failed to delete {key}: {source}")]
    Delete { key: String, source: Box<S3Error> },
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// Why it is not known whether an object in the bucket is a good backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VerifyError {
    #[error("the download took too long")]
    TimedOut,
    #[error(transparent)]
    Download(S3Error),
    #[error(transparent)]
    Keys(#[from] KeyError),
    #[error(transparent)]
    Read(BackupError),
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// What is wrong with an object in the bucket.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Defect {
    #[error(transparent)]
    Damaged(BackupError),
    /// It may be intact, but was written with other settings, such as an earlier passphrase.
    #[error(transparent)]
    Outdated(BackupError),
    #[error("it is not encrypted")]
    NotEncrypted,
}
