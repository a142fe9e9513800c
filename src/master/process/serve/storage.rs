//! Opens the store within the limits of this machine.

use super::listeners::VipBinding;
use crate::store_config::store_config;
use crate::{ConfigError, MasterError};
use raftsman_config::HostConfig;
use raftsman_master_quota::{Limits, Monitor, QuotaStore, Reserve};
use raftsman_pki::HostCredentials;
use raftsman_state::level::LEVEL;
use raftsman_state::store::StoreError;
use raftsman_store::RaftStore;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

pub struct Storage {
    pub store: Arc<RaftStore>,
    /// The same store for the API's writes, which are checked against the quota.
    pub quota: Arc<QuotaStore>,
    pub monitor: Monitor,
}

impl Storage {
    /// Returns `None` if `shutdown` fires while the master waits for disk space.
    pub async fn open(
        config: &HostConfig,
        member_id: u64,
        credentials: &HostCredentials,
        vip: Option<&VipBinding>,
        shutdown: &CancellationToken,
    ) -> Result<Option<Self>, MasterError> {
        let mut settings = store_config(config, credentials.clone())?;
        settings.set_thread_priority = raftsman_sys::set_thread_realtime;
        if let Some(vip) = vip {
            settings.leader_transfer_hook = vip.listener.clone();
        }

        let directory = settings.data_dir.clone();
        let limits = Limits::detect(&directory, config.store_quota.map(|quota| quota.0));
        limits.apply(&mut settings);
        let make_room = Reserve::new(&directory, limits).make_room();
        if shutdown.run_until_cancelled(make_room).await.is_none() {
            return Ok(None);
        }

        let store = RaftStore::open(settings).await.map_err(|error| open_error(error, config))?;
        let quota = Arc::new(QuotaStore::new(store.clone(), limits.quota));
        let monitor = Monitor { store: store.clone(), quota: quota.clone(), member: member_id, limits, directory };

        Ok(Some(Self { store, quota, monitor }))
    }
}

fn open_error(error: StoreError, config: &HostConfig) -> MasterError {
    match (error, config.level_at_most) {
        (StoreError::TooOld { required, .. }, Some(max_level)) if required <= LEVEL => {
            MasterError::Config(ConfigError::LevelTooLow { max_level, required })
        }
        (error, _) => MasterError::Store(error),
    }
}
