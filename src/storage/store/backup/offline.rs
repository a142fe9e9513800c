//! Opens a data directory without running a member.

use crate::alarm::Alarm;
use crate::config::StoreConfig;
use crate::disk::{Disk, Loaded};
use crate::environment::Environment;
use crate::files::{DirectoryLock, Tree};
use crate::log::LogStorage;
use crate::peers::Transport;
use crate::rt::{self, Runner, Worker};
use crate::store::OpenedStorage;
use raftsman_state::store::StoreError;
use std::sync::Arc;

/// Exclusive access to a member's log and state.
pub(super) struct Offline {
    pub(super) tree: Arc<dyn Tree>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) log: LogStorage,
    pub(super) disk: Disk,
    runner: Arc<Runner>,
    workers: Vec<Worker>,
    _lock: Option<DirectoryLock>,
}

impl Offline {
    /// Opens and loads the data directory. Fails if it is in use.
    pub(super) async fn open(config: &StoreConfig) -> Result<(Self, Loaded), StoreError> {
        let lock = DirectoryLock::acquire(&config.data_dir).map_err(StoreError::storage)?;
        Self::open_in(config, Environment::real(config)?, Some(lock)).await
    }

    /// Like [`Self::open`], in the given environment.
    pub(super) async fn open_in(
        config: &StoreConfig,
        environment: Environment,
        lock: Option<DirectoryLock>,
    ) -> Result<(Self, Loaded), StoreError> {
        let Environment { runner, transport, tree, engines, segment_bytes } = environment;
        let runner = Arc::new(runner);

        let OpenedStorage { log, log_thread, disk, loaded, disk_thread, .. } =
            OpenedStorage::open(config, tree.clone(), engines, runner.clone(), segment_bytes, Alarm::new()).await?;

        let workers = vec![log_thread, disk_thread];
        Ok((Self { tree, transport, log, disk, runner, workers, _lock: lock }, loaded))
    }

    /// Flushes all writes and releases the directory.
    pub(super) async fn close(self) -> Result<(), StoreError> {
        let Self { log, disk, runner, workers, .. } = self;
        drop((log, disk));
        for worker in workers {
            worker.wait().await;
        }
        rt::blocking(runner.stop()).await.map_err(StoreError::storage)
    }
}
