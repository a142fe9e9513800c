//! Deletes local-path directories when instructed, and reports orphaned directories and pods.

use crate::shared::Shared;
use crate::volumes::Deletion;
use raftsman_proto::v1::VolumeReport;
use raftsman_util::panic_guard::try_catch_blocking;
use std::sync::Arc;
use std::time::Duration;

/// A mount outside raftsman's control, or a disk error, goes away without notification.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Runs for the life of the agent.
pub async fn reconcile_directories(shared: Arc<Shared>) {
    loop {
        let worker = Arc::clone(&shared);
        let pass = try_catch_blocking(move || {
            let finished = delete_ordered(&worker);
            report_orphans(&worker);
            finished
        });
        let finished =
            pass.await.map_err(|panic| panic.record("node", "reconciling local-path directories")).unwrap_or(false);
        tokio::select! {
            () = shared.volumes.directories.notified() => {}
            () = tokio::time::sleep(RETRY_DELAY), if !finished => {}
        }
    }
}

/// Returns whether every requested deletion is finished. Blocks.
fn delete_ordered(shared: &Shared) -> bool {
    let mut finished = true;
    for (volume, outcome) in shared.volumes.delete_ordered(&shared.cache, &shared.config.name) {
        let name = volume.metadata.name.clone().unwrap_or_default();
        let error = match outcome {
            Ok(Deletion::Deleted) => String::new(),
            Ok(Deletion::SharedWith(other)) => {
                let message = format!("the directory of released volume {name} is kept: volume {other} uses it too");
                shared.emit_node_warning("DirectoryKept", message);
                String::new()
            }
            Ok(Deletion::Void) => {
                let message = format!("the directory of released volume {name} is kept: the masters were rolled back");
                shared.emit_node_warning("DirectoryKept", message);
                String::new()
            }
            Err(error) => {
                tracing::warn!(volume = name, %error, "cannot delete the directory of a released volume; will retry");
                finished = false;
                error.to_string()
            }
        };
        let uid = volume.metadata.uid.clone().unwrap_or_default();
        shared.outbox.volume(VolumeReport { name, uid, scrubbed: error.is_empty(), error, ..VolumeReport::default() });
    }
    finished
}

/// Blocks.
fn report_orphans(shared: &Shared) {
    let Some(orphans) = shared.volumes.find_orphans(&shared.cache) else { return };
    let before = shared.volumes.directories.orphans.lock().replace(orphans.clone());
    if before.as_ref() == Some(&orphans) {
        return;
    }
    shared.node_changed.notify_one();
    let before = before.unwrap_or_default();
    if orphans.pods.len() > before.pods.len() || orphans.directories.len() > before.directories.len() {
        let message = format!("Keeping {} that the API does not know; see `raftsman orphans list`", orphans.summary());
        shared.emit_node_warning("OrphansKept", message);
    }
}
