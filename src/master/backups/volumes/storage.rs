//! Files such as those of one repository, in a directory or a bucket.

use super::error::VolumeError;
use crate::blocking;
use crate::directory::FreeSpaceFloor;
use crate::error::FileError;
use bytes::Bytes;
use raftsman_config::S3Config;
use raftsman_restic::MAX_FILE_BYTES;
use raftsman_s3::{Bucket, Timeouts};
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// `backup.dir` or `backup.s3`. It has the names of files with secrets, but no secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Root {
    Dir(PathBuf),
    S3(S3Config),
}

impl Root {
    pub(crate) fn location(&self, path: &str) -> String {
        let path = path.trim_end_matches('/');
        match self {
            Self::Dir(root) => root.join(path).display().to_string(),
            Self::S3(config) => format!("s3://{}/{}{path}", config.bucket, config.key_prefix()),
        }
    }
}

/// Names are relative paths that the caller has checked. A file appears only once it is complete and durable.
#[derive(Clone)]
pub(crate) enum Storage {
    Dir { path: PathBuf, floor: Option<FreeSpaceFloor> },
    S3 { bucket: Arc<Bucket>, prefix: String },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Entry {
    /// Without its directories.
    pub(crate) name: String,
    pub(crate) size: u64,
}

impl Storage {
    /// `path` ends in a slash. Blocks.
    pub(crate) fn open(root: &Root, path: &str, floor: Option<FreeSpaceFloor>) -> Result<Self, VolumeError> {
        Ok(match root {
            Root::Dir(root) => Self::Dir { path: root.join(path), floor },
            Root::S3(config) => {
                let bucket = Arc::new(Bucket::open(config, Timeouts::default())?);
                Self::S3 { bucket, prefix: format!("{}{path}", config.key_prefix()) }
            }
        })
    }

    pub(crate) async fn size(&self, name: &str) -> Result<Option<u64>, VolumeError> {
        match self {
            Self::Dir { path, .. } => on_file(path.join(name), |file| Ok(file.metadata()?.len())).await,
            Self::S3 { bucket, prefix } => {
                let key = format!("{prefix}{name}");
                Ok(bucket.list(&key).await?.into_iter().find(|object| object.key == key).map(|object| object.bytes))
            }
        }
    }

    pub(crate) async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>, VolumeError> {
        match self {
            Self::Dir { path, .. } => on_file(path.join(name), move |file| read_range(file, range)).await,
            Self::S3 { bucket, prefix } => Ok(bucket.read(&format!("{prefix}{name}"), range, MAX_FILE_BYTES).await?),
        }
    }

    pub(crate) async fn write(&self, name: &str, content: Bytes) -> Result<(), VolumeError> {
        let (path, floor) = match self {
            Self::Dir { path, floor } => (path.join(name), floor.clone()),
            Self::S3 { bucket, prefix } => return Ok(bucket.put(&format!("{prefix}{name}"), content).await?),
        };

        blocking(move || {
            let write = || {
                floor.map_or(Ok(()), |floor| floor.check(content.len() as u64))?;
                create_parents(&path)?;
                atomic_file::write(&path, &content, PRIVATE_MODE, Durability::Durable)
            };
            write().map_err(|source| FileError { path: path.clone(), source }.into())
        })
        .await
    }

    /// The files at any depth below a directory, which need not exist.
    pub(crate) async fn list(&self, directory: &str) -> Result<Vec<Entry>, VolumeError> {
        match self {
            Self::Dir { path, .. } => Ok(on_file(path.join(directory), list_tree).await?.unwrap_or_default()),
            Self::S3 { bucket, prefix } => {
                let objects = bucket.list(&format!("{prefix}{directory}/")).await?;
                let entry = |object: raftsman_s3::Object| Entry {
                    name: object.key.rsplit('/').next().unwrap_or_default().to_owned(),
                    size: object.bytes,
                };
                Ok(objects.into_iter().map(entry).collect())
            }
        }
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), VolumeError> {
        match self {
            Self::Dir { path, .. } => on_file(path.join(name), |file| fs::remove_file(file)).await.map(drop),
            Self::S3 { bucket, prefix } => Ok(bucket.delete(&format!("{prefix}{name}")).await?),
        }
    }

    pub(crate) async fn delete_all(&self) -> Result<(), VolumeError> {
        match self {
            Self::Dir { path, .. } => on_file(path.clone(), |path| fs::remove_dir_all(path)).await.map(drop),
            Self::S3 { bucket, prefix } => {
                for object in bucket.list(prefix).await? {
                    bucket.delete(&object.key).await?;
                }
                Ok(())
            }
        }
    }
}

/// Returns `None` if the file does not exist.
async fn on_file<T: Send + 'static>(
    path: PathBuf,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<Option<T>, VolumeError> {
    blocking(move || unless_missing(work(&path)).map_err(|source| FileError { path, source }.into())).await
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn read_range(path: &Path, range: Option<Range<u64>>) -> io::Result<Bytes> {
    let mut file = File::open(path)?;
    let range = range.unwrap_or(0..u64::MAX);
    let length = range.end.min(file.metadata()?.len()).saturating_sub(range.start);
    if length > MAX_FILE_BYTES as u64 {
        return Err(io::ErrorKind::FileTooLarge.into());
    }

    let mut content = vec![0; length as usize];
    file.seek(SeekFrom::Start(range.start))?;
    file.read_exact(&mut content)?;
    Ok(content.into())
}

/// Durably, because a record will promise that the file exists.
fn create_parents(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|parent| !parent.is_dir()) else { return Ok(()) };

    create_parents(parent)?;
    fs::create_dir_all(parent)?;
    File::open(parent.parent().unwrap_or(parent))?.sync_all()
}

fn list_tree(directory: &Path) -> io::Result<Vec<Entry>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // A temporary file may vanish. That must not make the whole directory count as missing.
        let Some(metadata) = unless_missing(entry.metadata())? else { continue };

        if metadata.is_dir() {
            files.extend(unless_missing(list_tree(&entry.path()))?.unwrap_or_default());
        } else {
            files.push(Entry { name: entry.file_name().to_string_lossy().into_owned(), size: metadata.len() });
        }
    }
    Ok(files)
}
