//! The task that reports the node's CSINode object to the masters.

use crate::stream::Outbox;
use parking_lot::RwLock;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_volumes::CsiDrivers;
use std::sync::Arc;

/// Reports the node's CSI drivers to the masters; initially none.
pub async fn report_csi_drivers(drivers: Arc<CsiDrivers>, cache: Arc<RwLock<ObjectCache>>, outbox: Arc<Outbox>) {
    let mut changes = drivers.subscribe();
    let mut reported = None;
    drivers.wait_for_initial_scan().await;

    loop {
        changes.mark_unchanged();
        let now = drivers.csi_node();
        if reported.as_ref() != Some(&now) {
            match serde_json::to_vec(&now) {
                Ok(json) => outbox.drivers(json.into()),
                Err(error) => tracing::error!(%error, "failed to serialize the node's CSI drivers"),
            }
            reported = Some(now);
        }

        let next = drivers.refresh_volume_limits(&cache).await;
        let delay = async {
            match next {
                Some(next) => tokio::time::sleep(next).await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = delay => {}
        }
    }
}
