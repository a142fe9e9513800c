//! Opens the data directory, and checks that log and state are consistent and that this binary can read them.

use crate::alarm::Alarm;
use crate::config::StoreConfig;
use crate::disk::{self, DataDir, Disk, EngineFactory, OpenState, StartedDisk};
use crate::encryption::Encryptor;
use crate::files::{REPAIR_HINT, Tree};
use crate::log::{self, LogStorage, OpenLog};
use crate::log_reserve::FilesWithReserve;
use crate::metrics::Metrics;
use crate::rt::{self, Runner, Worker};
use raftsman_state::level;
use raftsman_state::store::StoreError;
use std::sync::Arc;

pub(crate) struct OpenedStorage {
    pub(crate) directory: Arc<DataDir>,
    pub(crate) log: LogStorage,
    pub(crate) log_thread: Worker,
    pub(crate) disk: Disk,
    pub(crate) loaded: disk::Loaded,
    pub(crate) disk_thread: Worker,
    pub(crate) metrics: Arc<Metrics>,
}

impl OpenedStorage {
    /// Opens the log and the state on a blocking thread, and starts their writers.
    pub(crate) async fn open(
        config: &StoreConfig,
        tree: Arc<dyn Tree>,
        engines: Arc<dyn EngineFactory>,
        runner: Arc<Runner>,
        segment_bytes: u64,
        alarm: Alarm,
    ) -> Result<Self, StoreError> {
        let config = config.clone();
        let open = move || Self::open_blocking(&config, tree, engines, &runner, segment_bytes, &alarm);

        rt::blocking(open).await.map_err(StoreError::storage)?
    }

    fn open_blocking(
        config: &StoreConfig,
        tree: Arc<dyn Tree>,
        engines: Arc<dyn EngineFactory>,
        runner: &Arc<Runner>,
        segment_bytes: u64,
        alarm: &Alarm,
    ) -> Result<Self, StoreError> {
        let encryptor = Encryptor::open(tree.clone(), config.encryption.as_ref()).map_err(StoreError::storage)?;
        let directory =
            DataDir::open(tree.clone(), engines).map_err(StoreError::storage)?.with_encryptor(encryptor.clone());
        let directory = Arc::new(directory);

        let files = tree.directory("log").map_err(StoreError::storage)?;
        let files = Arc::new(FilesWithReserve::new(files, &config.data_dir));
        let metrics = Arc::<Metrics>::default();
        let options = log::options(runner.clone(), segment_bytes, encryptor.clone(), metrics.clone());
        let open_log = || OpenLog::open(files, &config.cluster_id, config.member, options);

        let has_state = tree.exists("state").map_err(StoreError::storage)?;
        let (opened, state) = if has_state {
            // The log is written past the page cache, so scanning it mostly waits for the disk.
            rt::in_parallel("raft-log-scan", open_log, || OpenState::open(&directory)).map_err(StoreError::storage)?
        } else {
            // The state is created last, so that the directory still counts as new if creating the log fails.
            (open_log().map_err(StoreError::storage)?, OpenState::open(&directory).map_err(StoreError::storage)?)
        };

        let (log, log_thread) =
            LogStorage::start(opened, config.log_cache_bytes, runner, alarm).map_err(StoreError::storage)?;
        if log.is_new() && !has_state {
            encryptor.mark_new();
        }

        let StartedDisk { disk, loaded, thread: disk_thread } =
            disk::start(directory.clone(), state, runner, alarm).map_err(StoreError::storage)?;

        let checked =
            check_consistent(&tree.display_path(), &log, &loaded).and_then(|()| check_level(&loaded, config.level));
        if let Err(error) = checked {
            // Release everything first, so that the operator can repair the directory or start the right binary at
            // once.
            drop((log, disk, loaded));
            disk_thread.join();
            log_thread.join();
            return Err(error);
        }

        Ok(Self { directory, log, log_thread, disk, loaded, disk_thread, metrics })
    }
}

/// The log lacks entries that follow the state.
#[derive(Debug, thiserror::Error)]
#[error("{directory} is damaged: {gap}. {REPAIR_HINT}")]
struct InconsistentDirectory {
    directory: String,
    gap: Gap,
}

#[derive(Debug, thiserror::Error)]
enum Gap {
    #[error("the state is there up to log entry {applied} and the log is gone")]
    NoLog { applied: u64 },
    #[error("the state is gone and the log begins after entry {purged}")]
    NoState { purged: u64 },
    #[error("the state ends with log entry {applied} and the log begins after entry {purged}")]
    StateBehindLog { applied: u64, purged: u64 },
}

/// Checks that the log has every entry after the state.
fn check_consistent(path: &str, log: &LogStorage, loaded: &disk::Loaded) -> Result<(), StoreError> {
    let applied = loaded.progress.applied.map(|applied| applied.index());

    let gap = match (log.purged(), applied) {
        (_, Some(applied)) if log.is_new() => Gap::NoLog { applied },
        (Some(purged), None) => Gap::NoState { purged },
        (Some(purged), Some(applied)) if applied < purged => Gap::StateBehindLog { applied, purged },
        _ => return Ok(()),
    };

    Err(StoreError::storage(InconsistentDirectory { directory: path.to_owned(), gap }))
}

/// Whether this program can read what others of its cluster have stored.
fn check_level(loaded: &disk::Loaded, supported: u32) -> Result<(), StoreError> {
    let required = level::cluster_level(&loaded.state.view());
    if required > supported { Err(StoreError::TooOld { required, supported }) } else { Ok(()) }
}
