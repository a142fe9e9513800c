//! The logs of one raftsman process. On a host with both roles, each has its own store, and they share the size limit.

use crate::collect::ProcessLog;
use crate::model::{LogReader, Source, StreamId};
use crate::ship::Shipper;
use crate::store::{Limits, Store};
use raftsman_config::{HostConfig, LOG_STORE_DIRECTORY, LogsConfig, Role};
use raftsman_util::panic_guard::restart_on_panic;
use raftsman_util::task::SpawnBoxed;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// How long a stopping host waits for its last lines and the sinks' cursors to be saved.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Nothing reports that other files have filled the disk, so an idle store looks at this interval.
const RETENTION_INTERVAL: Duration = Duration::from_secs(30);
/// Where a master keeps its logs within the store of its host's node.
const MASTER_SUBDIRECTORY: &str = "master";

#[derive(Clone)]
pub struct HostLogs {
    pub store: Arc<Store>,
    pub host: Arc<str>,
    pub config: LogsConfig,
    pub shipper: Arc<Shipper>,
}

/// Dropping this aborts the tasks.
pub struct LogTasks {
    tasks: JoinSet<()>,
    stop: CancellationToken,
}

impl LogTasks {
    pub async fn stop(mut self) {
        self.stop.cancel();
        let _ = tokio::time::timeout(STOP_TIMEOUT, async { while self.tasks.join_next().await.is_some() {} }).await;
    }
}

impl HostLogs {
    pub fn new(store: Arc<Store>, host: &str, cluster_id: &str, config: LogsConfig) -> Self {
        let shipper = Arc::new(Shipper::new(&config.sinks, cluster_id, store.directory().join("sinks")));
        Self { store, host: host.into(), config, shipper }
    }

    /// Opens a node's logs. Blocks.
    ///
    /// # Errors
    /// The store's directory cannot be listed.
    pub fn open(config: &HostConfig) -> io::Result<Self> {
        Self::open_for_role(config, Role::Node)
    }

    /// Opens the logs of the process that runs `role`. Blocks.
    ///
    /// # Errors
    /// The store's directory cannot be listed.
    pub fn open_for_role(config: &HostConfig, role: Role) -> io::Result<Self> {
        let logs = config.logs.clone().unwrap_or_default();
        let mut directory = config.data_dir.join(LOG_STORE_DIRECTORY);
        let mut other_directory = directory.join(MASTER_SUBDIRECTORY);
        let limits = Limits::from_config(&logs, &directory);

        let has_both_roles = config.has_role(Role::Master) && config.has_role(Role::Node);
        if has_both_roles && role == Role::Master {
            std::mem::swap(&mut directory, &mut other_directory);
        }

        let store = Store::open(&directory, limits)?;
        if has_both_roles {
            store.sharing.share_with(other_directory);
        }

        // Only the streams of containers continue across processes.
        for stream in store.streams() {
            if stream.is_origin && !matches!(stream.info.source, Source::Container(_)) {
                let _ = store.close(&stream.info.id);
            }
        }
        Ok(Self::new(store, &config.name, &config.cluster_id, logs))
    }

    /// In the Prometheus text format.
    pub fn metrics(&self) -> String {
        [self.store.metrics(), self.shipper.metrics()].concat()
    }

    /// A stream ID that no process has used.
    pub fn new_stream_id(&self, prefix: &str) -> StreamId {
        StreamId { host: Arc::clone(&self.host), key: format!("{prefix}_{:016x}", rand::random::<u64>()).into() }
    }

    /// Starts the tasks that do not depend on the host's roles.
    pub fn spawn(&self, process_log: ProcessLog) -> LogTasks {
        let mut tasks = JoinSet::new();
        let stop = CancellationToken::new();

        let store = Arc::clone(&self.store);
        let token = stop.clone();
        tasks.spawn_boxed(restart_on_panic("log-retention", move || maintain(Arc::clone(&store), token.clone())));

        if self.config.is_enabled() {
            tasks.spawn_boxed(process_log.run(self.clone(), stop.clone()));
        }

        let logs = self.clone();
        let token = stop.clone();
        tasks.spawn_boxed(restart_on_panic("log-shipping", move || logs.clone().ship(token.clone())));

        LogTasks { tasks, stop }
    }

    async fn ship(self, stop: CancellationToken) {
        self.shipper.run(self.store.clone(), stop).await;
    }
}

async fn maintain(store: Arc<Store>, stop: CancellationToken) {
    while !stop.is_cancelled() {
        let store = Arc::clone(&store);
        blocking(move || {
            store.sharing.measure();
            store.enforce_limits(SystemTime::now());
            store.checkpoint();
        })
        .await;
        stop.run_until_cancelled(tokio::time::sleep(RETENTION_INTERVAL)).await;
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
