//! Takes a master's keys out of its `dataDir`, once no rollback is possible.

use raftsman_config::HostConfig;
use raftsman_master_base::DiskKeys;
use raftsman_pki::move_credential_keys;
use raftsman_state::level::cluster_level;
use raftsman_state::store::Store;
use raftsman_util::panic_guard::try_catch_blocking;
use std::convert::Infallible;

const MIGRATION_LEVEL: u32 = 5;

/// A failure is not fatal, and the next start tries again.
pub async fn run(config: &HostConfig, store: &dyn Store) -> Infallible {
    if config.has_pki_in_data_dir() && reaches_level(store).await {
        let config = config.clone();
        let migrate = move || DiskKeys::move_out_of_data_dir(&config).and_then(|()| move_credential_keys(&config));

        if let Ok(Err(error)) = try_catch_blocking(migrate).await {
            tracing::warn!(%error, "failed to move the keys out of dataDir, so a copy of it reveals the Secrets");
        }
    }

    std::future::pending().await
}

/// Waits for [`MIGRATION_LEVEL`]. `false` if the store stops first.
async fn reaches_level(store: &dyn Store) -> bool {
    let mut revisions = store.revisions();

    while cluster_level(&store.view()) < MIGRATION_LEVEL {
        if revisions.changed().await.is_err() {
            return false;
        }
    }

    true
}
