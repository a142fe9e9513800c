//! Deletes local-path directories when instructed, and reports new directories and orphaned directories and pods.

use crate::shared::Shared;
use crate::volumes::Deletion;
use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_proto::v1::VolumeReport;
use raftsman_util::panic_guard::try_catch_blocking;
use std::sync::Arc;
use std::time::Duration;

/// A mount outside raftsman's control, or a disk error, goes away without notification. Nor do pods
/// announce their writes.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Doubles up to [`RETRY_DELAY`]. Most pods write their first file just after they start.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs for the life of the agent.
pub async fn reconcile_directories(shared: Arc<Shared>) {
    let mut delay = FIRST_RETRY_DELAY;

    loop {
        let worker = Arc::clone(&shared);
        let pass = try_catch_blocking(move || {
            let is_in_use = worker.volumes.update_markers(&worker.cache);
            report_created(&worker);
            let finished = delete_ordered(&worker);
            report_orphans(&worker);
            finished && !is_in_use
        });
        let finished =
            pass.await.map_err(|panic| panic.record("node", "reconciling local-path directories")).unwrap_or(false);
        tokio::select! {
            () = shared.volumes.directories.notified() => delay = FIRST_RETRY_DELAY,
            () = tokio::time::sleep(delay), if !finished => delay = (delay * 2).min(RETRY_DELAY),
        }
    }
}

/// Reports the directories whose existence the API does not record yet. Blocks.
fn report_created(shared: &Shared) {
    for volume in shared.volumes.find_unrecorded(&shared.cache, &shared.config.name) {
        // An accepted loss must take effect before the report brings the annotation back.
        shared.volumes.update_marker(&volume);

        if let Some(report) = creation_report(&volume) {
            shared.outbox.volume(report);
        }
    }
}

/// Masters of earlier releases take this report for a resize of the volume's claim. It therefore needs a claim, and
/// carries the capacity that the claim already has.
fn creation_report(volume: &PersistentVolume) -> Option<VolumeReport> {
    let spec = volume.spec.as_ref().filter(|spec| spec.claim_ref.is_some())?;

    Some(VolumeReport {
        name: volume.metadata.name.clone()?,
        uid: volume.metadata.uid.clone()?,
        capacity: spec.capacity.as_ref()?.get("storage")?.0.clone(),
        ..VolumeReport::default()
    })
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
