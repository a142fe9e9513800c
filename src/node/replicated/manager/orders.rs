//! Decides what a node does about one volume. Pure.

use super::jobs::Job;
use crate::protocol::AttachmentId;
use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_api::replicated::{CopyReport, CopyState, Operation, Record, storage_bytes};
use raftsman_api::volumes::DeleteOrder;

/// A volume that came over the current stream, and the node's part in it.
pub(super) struct Situation<'a> {
    pub node: &'a str,
    pub cluster_epoch: u64,
    pub volume: &'a PersistentVolume,
    pub record: &'a Record,
    /// Its order to delete came back with a rollback of the masters.
    pub is_order_void: bool,
    pub copy: &'a CopyReport,
    /// The capacity in the claim's status, if pods use the volume here.
    pub file_system_size: Option<u64>,
}

impl Situation<'_> {
    pub fn jobs(&self) -> Vec<Job> {
        if self.record.cluster_epoch != self.cluster_epoch {
            return Vec::new();
        }

        let task = self.deletion().or_else(|| self.task()).map(Job::Run);
        [task, self.detachment().map(Job::Detach), self.growth().map(Job::Grow)].into_iter().flatten().collect()
    }

    fn task(&self) -> Option<Operation> {
        // A task that was left in the record could create the copy again after its deletion.
        let task = self.record.task.as_ref().filter(|_| DeleteOrder::from_volume(self.volume).is_none())?;

        (task.node == self.node).then(|| task.operation.clone())
    }

    /// A copy of another history is not this volume's to delete.
    fn deletion(&self) -> Option<Operation> {
        let is_ordered = DeleteOrder::from_volume(self.volume) == Some(DeleteOrder::Pending(self.cluster_epoch));
        let is_own = self.copy.id().is_none_or(|id| self.record.owns(id.lineage));
        let exists = self.copy.state != CopyState::Absent;

        (is_ordered && !self.is_order_void && is_own && exists).then(|| Operation::Discard { copy: self.copy.id() })
    }

    fn detachment(&self) -> Option<AttachmentId> {
        let order = self.record.attachment.as_ref().filter(|order| order.node == self.node && order.pods.is_empty())?;

        Some(AttachmentId { lineage: self.record.lineage?, epoch: order.epoch })
    }

    fn growth(&self) -> Option<u64> {
        let capacity = storage_bytes(self.volume.spec.as_ref()?.capacity.as_ref())?;

        (self.file_system_size? < capacity && self.copy.group.as_ref()?.size >= capacity).then_some(capacity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_api::replicated::{CopyId, Task};
    use raftsman_api::volumes::DELETE_ORDER;
    use serde_json::json;

    const COPY: CopyId = CopyId { lineage: 7, member: 1 };

    fn jobs(order: &str, record: &Record, is_order_void: bool) -> Vec<Job> {
        let volume = serde_json::from_value(json!({
            "metadata": { "annotations": { DELETE_ORDER: order } },
            "spec": { "persistentVolumeReclaimPolicy": "Delete", "claimRef": { "uid": "claim" } },
            "status": { "phase": "Released" },
        }));
        let copy = CopyReport { state: CopyState::Running(COPY), ..CopyReport::default() };

        let volume = &volume.unwrap();
        Situation { node: "n1", cluster_epoch: 2, volume, record, is_order_void, copy: &copy, file_system_size: None }
            .jobs()
    }

    #[test]
    fn a_copy_is_deleted_only_on_a_current_order_for_its_lineage() {
        let record = Record { cluster_epoch: 2, lineage: Some(COPY.lineage), ..Record::default() };
        assert_eq!(jobs("2/claim", &record, false), [Job::Run(Operation::Discard { copy: Some(COPY) })]);

        assert_eq!(jobs("1/claim", &record, false), [], "from a backup");
        assert_eq!(jobs("2/claim", &record, true), [], "rolled back");
        assert_eq!(jobs("2/other", &record, false), [], "bound again");
        assert_eq!(jobs("2/claim", &Record { lineage: Some(8), ..record }, false), [], "another history");
    }

    #[test]
    fn a_task_from_a_backup_is_not_carried_out() {
        let task = Some(Task { node: "n1".to_owned(), operation: Operation::Create { size: 1 } });
        let record = |cluster_epoch| Record { cluster_epoch, task: task.clone(), ..Record::default() };

        assert_eq!(jobs("", &record(2), false), [Job::Run(Operation::Create { size: 1 })]);
        assert_eq!(jobs("", &record(1), false), []);
        assert_eq!(jobs("1/claim", &record(2), false), [], "the volume is being deleted");
    }
}
