//! Sends the reports about replicated volumes to the masters.

use crate::node_status::StatusTrigger;
use crate::stream::Outbox;
use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_api::replicated::CopyReport;
use raftsman_node_replicated::Reporter;
use raftsman_proto::v1::VolumeReport;
use std::sync::Arc;

pub struct CopyReporter {
    pub outbox: Arc<Outbox>,
    /// The Node shows its room for copies, and its orphaned ones.
    pub status_trigger: StatusTrigger,
}

impl Reporter for CopyReporter {
    fn report_copy(&self, volume: &PersistentVolume, report: &CopyReport) {
        self.outbox.volume(VolumeReport {
            name: volume.metadata.name.clone().unwrap_or_default(),
            uid: volume.metadata.uid.clone().unwrap_or_default(),
            copy: serde_json::json!(report).to_string(),
            ..VolumeReport::default()
        });
    }

    fn storage_changed(&self) {
        self.status_trigger.request_report();
    }
}
