//! Deletes local-path directories when instructed, and reports new directories and orphaned directories and pods.

use crate::events::EventRecorder;
use crate::node_status::StatusTrigger;
use crate::stream::Outbox;
use k8s_openapi::api::core::v1::PersistentVolume;
use parking_lot::RwLock;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_volumes::{Deletion, VolumeHost};
use raftsman_proto::v1::VolumeReport;
use raftsman_util::panic_guard::try_catch_blocking;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// A mount outside raftsman's control, or a disk error, goes away without notification. Nor do pods
/// announce their writes.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Doubles up to [`RETRY_DELAY`]. Most pods write their first file just after they start.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(1);

pub struct DirectoryReconciler {
    pub node: String,
    pub volumes: Arc<VolumeHost>,
    /// The parent of the pods' directories.
    pub pods_dir: PathBuf,
    pub cache: Arc<RwLock<ObjectCache>>,
    pub outbox: Arc<Outbox>,
    pub events: EventRecorder,
    /// The Node lists the orphans.
    pub status_trigger: StatusTrigger,
}

impl DirectoryReconciler {
    /// Runs for the life of the agent.
    pub async fn run(self: Arc<Self>) {
        let mut delay = FIRST_RETRY_DELAY;

        loop {
            let reconciler = Arc::clone(&self);
            let pass = try_catch_blocking(move || reconciler.reconcile()).await;
            let finished =
                pass.map_err(|panic| panic.record("node", "reconciling local-path directories")).unwrap_or(false);

            tokio::select! {
                () = self.volumes.directories.notified() => delay = FIRST_RETRY_DELAY,
                () = tokio::time::sleep(delay), if !finished => delay = (delay * 2).min(RETRY_DELAY),
            }
        }
    }

    /// Returns whether nothing is left to do until the next change. Blocks.
    fn reconcile(&self) -> bool {
        let is_in_use = self.volumes.update_markers(&self.cache);
        self.report_created();
        let finished = self.delete_ordered();
        self.report_orphans();
        let has_reported = self.report_holds();

        finished && has_reported && !is_in_use
    }

    /// Returns false if the orphans' volumes are unknown. The previous report then stays. Blocks.
    fn report_holds(&self) -> bool {
        match self.volumes.find_holds(&self.cache, &self.node, &self.pods_dir) {
            Ok(None) => {}
            Ok(Some(holds)) => {
                let before = self.volumes.directories.holds.lock().replace(holds.clone());
                if before != Some(holds) {
                    self.status_trigger.request_report();
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot list the volumes of orphaned pods; will retry");
                return false;
            }
        }

        true
    }

    /// Reports the directories whose existence the API does not record yet. Blocks.
    fn report_created(&self) {
        for volume in self.volumes.find_unrecorded(&self.cache, &self.node) {
            // An accepted loss must take effect before the report brings the annotation back.
            self.volumes.update_marker(&volume);

            if let Some(report) = creation_report(&volume) {
                self.outbox.volume(report);
            }
        }
    }

    /// Returns whether every requested deletion is finished. Blocks.
    fn delete_ordered(&self) -> bool {
        let mut finished = true;

        for (volume, outcome) in self.volumes.delete_ordered(&self.cache, &self.node) {
            let name = volume.metadata.name.clone().unwrap_or_default();
            let uid = volume.metadata.uid.clone().unwrap_or_default();

            let error = match outcome {
                Ok(deletion) => {
                    self.warn_if_kept(&name, deletion);
                    String::new()
                }
                Err(error) => {
                    tracing::warn!(
                        volume = name,
                        %error,
                        "cannot delete the directory of a released volume; will retry"
                    );
                    finished = false;
                    error.to_string()
                }
            };

            let scrubbed = error.is_empty();
            self.outbox.volume(VolumeReport { name, uid, scrubbed, error, ..VolumeReport::default() });
        }

        finished
    }

    fn warn_if_kept(&self, volume: &str, deletion: Deletion) {
        let reason = match deletion {
            Deletion::Deleted => return,
            Deletion::SharedWith(other) => format!("volume {other} uses it too"),
            Deletion::Void => "the masters were rolled back".to_owned(),
        };

        let message = format!("the directory of released volume {volume} is kept: {reason}");
        self.events.node_warning("DirectoryKept", message);
    }

    /// Blocks.
    fn report_orphans(&self) {
        let Some(orphans) = self.volumes.find_orphans(&self.cache) else { return };
        let before = self.volumes.directories.orphans.lock().replace(orphans.clone());
        if before.as_ref() == Some(&orphans) {
            return;
        }

        self.status_trigger.request_report();

        let before = before.unwrap_or_default();
        if orphans.pods.len() > before.pods.len() || orphans.directories.len() > before.directories.len() {
            let message =
                format!("Keeping {} that the API does not know; see `raftsman orphans list`", orphans.summary());
            self.events.node_warning("OrphansKept", message);
        }
    }
}

/// Tells the masters that the directory of a claimed volume exists: a report with the volume's capacity and nothing else.
fn creation_report(volume: &PersistentVolume) -> Option<VolumeReport> {
    let spec = volume.spec.as_ref().filter(|spec| spec.claim_ref.is_some())?;

    Some(VolumeReport {
        name: volume.metadata.name.clone()?,
        uid: volume.metadata.uid.clone()?,
        capacity: spec.capacity.as_ref()?.get("storage")?.0.clone(),
        ..VolumeReport::default()
    })
}
