//! Stores the copies that other hosts send, at a bounded rate.

use super::MAX_COPIES;
use crate::model::{LogReader, Source, StreamId, StreamInfo};
use crate::store::{STREAM_OVERHEAD, Store};
use parking_lot::Mutex;
use raftsman_proto::v1::{AppendLogsRequest, AppendLogsResponse, LogCopy};
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use std::collections::HashMap;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// A request that would wait longer is refused, so that its sender tries another master.
const MAX_WAIT: Duration = Duration::from_millis(500);
const STORE_ID_FILE: &str = "store-id";
const MAX_KEY_BYTES: usize = 512;
const MAX_SOURCE_BYTES: usize = 32 << 10;
/// The cost of a copy besides its bytes: the write of a page.
const COPY_OVERHEAD: u64 = 4 << 10;

pub struct Ingest {
    store: Arc<Store>,
    store_id: OnceLock<u64>,
    bytes_per_second: u64,
    /// For each host, when its requests so far have used up its share of the rate. The hosts in here share it equally,
    /// so a quiet one never waits for a noisy one.
    busy_until: Mutex<HashMap<String, Instant>>,
}

/// Why a copy was not stored.
#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error("the stream is this master's own")]
    OwnStream,
    #[error("the key or the source of a stream is too long")]
    TooLong,
    #[error("the source of a stream is invalid: {0}")]
    InvalidSource(#[from] serde_json::Error),
    /// The validation message for the claimed source.
    #[error("{0}")]
    NotAdmitted(String),
    #[error(transparent)]
    Damaged(io::Error),
    /// Fails the whole request, so that the sender tries another master.
    #[error("failed to store logs: {0}")]
    Storage(#[source] io::Error),
}

impl From<io::Error> for CopyError {
    fn from(error: io::Error) -> Self {
        if error.kind() == ErrorKind::InvalidData { Self::Damaged(error) } else { Self::Storage(error) }
    }
}

fn stream_id(host: &str, copy: &LogCopy) -> StreamId {
    StreamId { host: host.into(), key: copy.key.as_str().into() }
}

impl Ingest {
    pub fn new(store: Arc<Store>, bytes_per_second: u64) -> Self {
        Self {
            store,
            store_id: OnceLock::new(),
            bytes_per_second: bytes_per_second.max(1),
            busy_until: Mutex::default(),
        }
    }

    /// Waits for the request's turn. Returns whether it starts a stream.
    ///
    /// # Errors
    /// `resource_exhausted` above the rate; `invalid_argument` for too many copies.
    pub async fn throttle(&self, host: &str, request: &AppendLogsRequest) -> Result<bool, Status> {
        if request.copies.len() > MAX_COPIES {
            return Err(Status::invalid_argument(format!("a request may have at most {MAX_COPIES} copies")));
        }

        let is_new = |copy: &&LogCopy| self.store.stream(&stream_id(host, copy)).is_none();
        let new_streams = request.copies.iter().filter(is_new).count() as u64;
        let bytes: u64 = request.copies.iter().map(|copy| copy.frames.len() as u64 + COPY_OVERHEAD).sum();
        let seconds = (bytes + new_streams * STREAM_OVERHEAD) as f64 / self.bytes_per_second as f64;

        let (now, start) = {
            let mut busy_until = self.busy_until.lock();
            let now = Instant::now();
            busy_until.retain(|_, until| *until > now);
            let start = *busy_until.entry(host.to_owned()).or_insert(now);
            if start - now > MAX_WAIT {
                return Err(Status::resource_exhausted("this master receives logs at its limit, logs.maxCopyRate"));
            }

            let until = start + Duration::from_secs_f64(seconds * busy_until.len() as f64);
            busy_until.insert(host.to_owned(), until);
            (now, start)
        };

        if start > now {
            tokio::time::sleep_until(start).await;
        }
        Ok(new_streams > 0)
    }

    /// Stores the copies of `host`. Blocks. `admit` checks the source that a new stream claims, and returns the one to
    /// store; later claims for that stream are ignored.
    ///
    /// # Errors
    /// `unavailable` if the disk cannot be written.
    pub fn append(
        &self,
        host: &str,
        request: &AppendLogsRequest,
        admit: &dyn Fn(Source) -> Result<Source, String>,
    ) -> Result<AppendLogsResponse, Status> {
        let mut rejections = Vec::new();
        for copy in &request.copies {
            match self.append_copy(host, copy, admit) {
                Ok(()) => {}
                Err(error @ CopyError::Storage(_)) => return Err(Status::unavailable(error.to_string())),
                Err(error) => rejections.push(error.to_string()),
            }
        }

        let store_id = *self.store_id.get_or_init(|| load_store_id(self.store.directory()));
        Ok(AppendLogsResponse { rejections, store_id })
    }

    fn append_copy(
        &self,
        host: &str,
        copy: &LogCopy,
        admit: &dyn Fn(Source) -> Result<Source, String>,
    ) -> Result<(), CopyError> {
        let id = stream_id(host, copy);
        let info = match self.store.stream(&id) {
            Some(stream) if stream.is_origin => return Err(CopyError::OwnStream),
            Some(stream) => stream.info,
            None if copy.frames.is_empty() => return Ok(()),
            None => {
                let source = admit(claimed_source(copy)?).map_err(CopyError::NotAdmitted)?;
                Arc::new(StreamInfo { id, source })
            }
        };

        self.store.append_copy(&info, &copy.frames)?;
        if copy.closed {
            self.store.close(&info.id)?;
        }

        Ok(())
    }
}

/// Reads or creates the number that identifies the store. If it cannot be saved, hosts send their copies again after
/// this master restarts.
fn load_store_id(directory: &Path) -> u64 {
    let path = directory.join(STORE_ID_FILE);
    if let Some(id) = fs::read_to_string(&path).ok().and_then(|text| text.parse().ok()) {
        return id;
    }

    let id = rand::random::<u64>();
    let _ = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    let _ = atomic_file::write(&path, id.to_string().as_bytes(), PRIVATE_MODE, Durability::Volatile);
    id
}

fn claimed_source(copy: &LogCopy) -> Result<Source, CopyError> {
    if copy.key.len() > MAX_KEY_BYTES || copy.source.len() > MAX_SOURCE_BYTES {
        return Err(CopyError::TooLong);
    }

    Ok(serde_json::from_slice(&copy.source)?)
}
