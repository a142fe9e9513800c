//! The logs of one raftsman process, which its master and node roles share.

use crate::collect::ProcessLog;
use crate::model::{LogReader, Source, StreamId};
use crate::store::{Limits, Store};
use raftsman_config::{HostConfig, LogsConfig};
use raftsman_util::panic_guard::restart_on_panic;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The store's directory in `dataDir`.
pub const DIRECTORY: &str = "log-store";
/// Nothing reports that other files have filled the disk, so an idle store looks at this interval.
const RETENTION_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub struct HostLogs {
    pub store: Arc<Store>,
    pub host: Arc<str>,
    pub config: LogsConfig,
}

impl HostLogs {
    /// Blocks.
    ///
    /// # Errors
    /// The store's directory cannot be listed.
    pub fn open(config: &HostConfig) -> io::Result<Self> {
        let (directory, logs) = (config.data_dir.join(DIRECTORY), config.logs.clone().unwrap_or_default());
        let store = Store::open(&directory, Limits::from_config(&logs, &directory))?;
        // Only the streams of containers continue across processes.
        for stream in store.streams() {
            if stream.is_origin && !matches!(stream.info.source, Source::Container(_)) {
                let _ = store.close(&stream.info.id);
            }
        }
        Ok(Self { store, host: config.name.as_str().into(), config: logs })
    }

    /// A stream ID that no process has used.
    pub fn new_stream_id(&self, prefix: &str) -> StreamId {
        StreamId { host: Arc::clone(&self.host), key: format!("{prefix}_{:016x}", rand::random::<u64>()).into() }
    }

    /// Starts the tasks that do not depend on the host's roles. Dropping the set stops them.
    pub fn spawn(&self, process_log: ProcessLog) -> tokio::task::JoinSet<()> {
        let mut tasks = tokio::task::JoinSet::new();
        let store = Arc::clone(&self.store);
        tasks.spawn(restart_on_panic("log-retention", move || enforce_limits(Arc::clone(&store))));
        if self.config.is_enabled() {
            tasks.spawn(process_log.run(self.clone()));
        }
        tasks
    }
}

async fn enforce_limits(store: Arc<Store>) {
    loop {
        let store = Arc::clone(&store);
        blocking(move || store.enforce_limits(SystemTime::now())).await;
        tokio::time::sleep(RETENTION_INTERVAL).await;
    }
}

/// Runs `work` on a thread that may block, and passes its panic on to the caller.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(payload)) => std::panic::resume_unwind(payload),
        // The runtime is shutting down.
        Err(Err(_)) => std::future::pending().await,
    }
}
