//! Applies storage reports from nodes: registered CSI drivers, and volume create, resize, recycle and delete results.

use crate::reports::{ReportError, Reports, target, to_response};
use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_api::replicated::{CopyReport, REPORTS_ANNOTATION, Record};
use raftsman_api::volumes::{DELETE_ORDER, DIRECTORY_CREATED, DeleteOrder, LOCAL_PATH, SCRUBBED_BY, directory_node};
use raftsman_apimachinery::value::{At, remove, set};
use raftsman_apiserver::write::{Target, WriteOptions};
use raftsman_decode::decoded;
use raftsman_proto::v1::{Answer, DriversReport, VolumeReport};
use raftsman_resources::kind::Subresource;
use raftsman_state::{Key, Resource};
use serde_json::{Value, json};

/// Conditions that a claim has while it waits for node-side expansion.
const RESIZE_CONDITIONS: &[&str] = &["FileSystemResizePending", "Resizing"];

impl Reports {
    /// Updates the node's `CSINode` with its registered drivers.
    pub async fn drivers(&self, report: DriversReport) -> Answer {
        let result = self.apply_drivers(&report).await;
        to_response(report.sequence, result)
    }

    async fn apply_drivers(&self, report: &DriversReport) -> Result<(), ReportError> {
        let parse_error = |source| ReportError::InvalidDrivers { node: self.node.clone(), source };
        let mut desired: Value = serde_json::from_slice(&report.json).map_err(parse_error)?;
        let target = target("storage.k8s.io", "csinodes", "", &self.node)?;
        let drivers = desired.list("spec.drivers").to_vec();

        // A driver's node ID and topology keys are immutable: remove changed drivers first, then add them again.
        for only_unchanged in [true, false] {
            let changed = self.api.modify(&self.caller, &target, |stored| {
                let next = if only_unchanged { unchanged_drivers(stored, &drivers) } else { drivers.clone() };
                let mut new = stored.clone();
                set(&mut new, "spec.drivers", next);
                (new != *stored).then_some(new)
            });
            match changed.await {
                Err(status) if status.code == 404 => break,
                result => {
                    result?;
                }
            }
        }

        let view = self.api.store().view();
        if view.get(&Key::new(&Resource::from("storage.k8s.io/csinodes"), "", &self.node)).is_some() {
            return Ok(());
        }
        let Some(node) = view.get(&Key::new(&Resource::from("nodes"), "", &self.node)) else {
            return Err(ReportError::NodeNotRegistered { node: self.node.clone() });
        };

        let owner =
            json!([{ "apiVersion": "v1", "kind": "Node", "name": self.node, "uid": node.meta.uid.to_string() }]);
        set(&mut desired, "metadata", json!({ "name": self.node, "ownerReferences": owner }));
        set(&mut desired, "spec.drivers", drivers);
        self.api.create(&self.caller, &target.with_name(""), desired, &WriteOptions::default()).await?;
        Ok(())
    }

    /// Records the result of a create, resize, recycle or delete on the node.
    pub async fn volume(&self, report: VolumeReport) -> Answer {
        let result = self.apply_volume_report(&report).await;
        to_response(report.sequence, result)
    }

    async fn apply_volume_report(&self, report: &VolumeReport) -> Result<(), ReportError> {
        let volume = target("", "persistentvolumes", "", &report.name)?;
        let view = self.api.store().view();
        let stored = view.get(&Key::new(&Resource::from("persistentvolumes"), "", &report.name));
        let stored = stored.filter(|stored| *stored.meta.uid == *report.uid).ok_or(ReportError::Gone)?;
        let json: Value = serde_json::from_slice(&stored.json())
            .map_err(|source| ReportError::InvalidVolume { name: report.name.clone(), source })?;
        if !report.copy.is_empty() {
            return self.record_copy(report, &volume).await;
        }

        if report.scrubbed || !report.error.is_empty() {
            return match json.text("spec.csi.driver") {
                LOCAL_PATH => self.record_directory_deletion(report, &volume).await,
                _ => self.record_recycle_result(report, &volume).await,
            };
        }

        // A directory is never resized: a report of its size means that it exists.
        if json.text("spec.csi.driver") == LOCAL_PATH {
            return self.record_directory_creation(report, &volume).await;
        }

        let claim = json.at("spec.claimRef");
        let namespace = claim.text("namespace");
        let name = claim.text("name");
        let uid = claim.text("uid").to_owned();
        let target = target("", "persistentvolumeclaims", namespace, name)?.with_subresource(Subresource::Status);
        let changed = self.api.modify(&self.caller, &target, |claim| {
            let ours = claim.text("metadata.uid") == uid && claim.text("spec.volumeName") == report.name;
            ours.then(|| with_resize_completed(claim, &report.capacity)).filter(|new| new != claim)
        });
        changed.await?;
        Ok(())
    }

    async fn record_copy(&self, report: &VolumeReport, target: &Target) -> Result<(), ReportError> {
        let copy: CopyReport = serde_json::from_str(&report.copy)
            .map_err(|source| ReportError::InvalidVolume { name: report.name.clone(), source })?;

        let recorded = self.api.modify(&self.caller, target, |volume| {
            with_copy_report(volume, &self.node, &copy).filter(|_| volume.text("metadata.uid") == report.uid)
        });
        recorded.await.map(drop).map_err(ReportError::from)
    }

    async fn record_directory_creation(&self, report: &VolumeReport, target: &Target) -> Result<(), ReportError> {
        let recorded =
            self.api.modify(&self.caller, target, |volume| with_directory_created(volume, &self.node, report));
        recorded.await.map(drop).map_err(ReportError::from)
    }

    /// Records the outcome of a [`DeleteOrder`]. The volume controller then removes the object.
    async fn record_directory_deletion(&self, report: &VolumeReport, target: &Target) -> Result<(), ReportError> {
        let status = target.with_subresource(Subresource::Status);
        let target = if report.scrubbed { target } else { &status };
        let recorded = self.api.modify(&self.caller, target, |volume| with_delete_outcome(volume, &self.node, report));
        recorded.await.map(drop).map_err(ReportError::from)
    }

    /// Makes a recycled volume available again, or marks it as failed.
    async fn record_recycle_result(&self, report: &VolumeReport, target: &Target) -> Result<(), ReportError> {
        let released = |volume: &Value| volume.text("metadata.uid") == report.uid && is_scrubbed_by(volume, &self.node);
        if report.scrubbed {
            let freed = self.api.modify(&self.caller, target, |volume| {
                let mut new = released(volume).then(|| volume.clone())?;
                remove(&mut new, "spec.claimRef");
                let annotations = new.get_mut("metadata").and_then(|metadata| metadata.get_mut("annotations"));
                if let Some(all) = annotations.and_then(Value::as_object_mut) {
                    all.remove(SCRUBBED_BY);
                }
                Some(new)
            });
            return freed.await.map(drop).map_err(ReportError::from);
        }

        let status = target.with_subresource(Subresource::Status);
        let failed = self.api.modify(&self.caller, &status, |volume| {
            let mut new = released(volume).then(|| volume.clone())?;
            let status = json!({ "phase": "Failed", "reason": "VolumeFailedRecycle", "message": report.error });
            set(&mut new, "status", status);
            Some(new)
        });
        failed.await.map(drop).map_err(ReportError::from)
    }
}

/// The replicated volume with a node's report; `None` if the volume is not placed on that node or nothing changes.
fn with_copy_report(volume: &Value, node: &str, report: &CopyReport) -> Option<Value> {
    let typed: PersistentVolume = decoded(volume.to_string().as_bytes()).ok()?;
    let mut reports = CopyReport::all(&typed);
    if !Record::of(&typed).nodes.contains_key(node)
        || reports.insert(node.to_owned(), report.clone()).as_ref() == Some(report)
    {
        return None;
    }

    let mut new = volume.clone();
    new["metadata"]["annotations"][REPORTS_ANNOTATION] = json!(reports).to_string().into();
    Some(new)
}

/// The volume with [`DIRECTORY_CREATED`]; `None` if its directory is on another node or nothing changes.
fn with_directory_created(volume: &Value, node: &str, report: &VolumeReport) -> Option<Value> {
    let typed: PersistentVolume = decoded(volume.to_string().as_bytes()).ok()?;
    if directory_node(&typed) != Some(node) || volume.text("metadata.uid") != report.uid {
        return None;
    }

    let mut new = volume.clone();
    new["metadata"]["annotations"][DIRECTORY_CREATED] = "true".into();
    (new != *volume).then_some(new)
}

/// The volume after a node's report on its delete order; `None` if this node has no such order or nothing changes.
fn with_delete_outcome(volume: &Value, node: &str, report: &VolumeReport) -> Option<Value> {
    let typed: PersistentVolume = decoded(volume.to_string().as_bytes()).ok()?;
    let pending = matches!(DeleteOrder::from_volume(&typed), Some(DeleteOrder::Pending(_)));
    if !pending || directory_node(&typed) != Some(node) || volume.text("metadata.uid") != report.uid {
        return None;
    }

    let mut new = volume.clone();
    if report.scrubbed {
        new["metadata"]["annotations"][DELETE_ORDER] = DeleteOrder::Done.annotation(&typed).into();
    } else {
        set(&mut new, "status.reason", "VolumeFailedDelete");
        set(&mut new, "status.message", report.error.as_str());
    }

    (new != *volume).then_some(new)
}

/// Whether the volume awaits recycling by this node. Reports from other nodes are stale.
fn is_scrubbed_by(volume: &Value, node: &str) -> bool {
    volume.text("status.phase") == "Released"
        && volume.text("spec.persistentVolumeReclaimPolicy") == "Recycle"
        && volume.at("metadata.annotations")[SCRUBBED_BY] == *node
}

/// Returns the stored drivers that are still desired and whose immutable fields are unchanged.
fn unchanged_drivers(stored: &Value, desired: &[Value]) -> Vec<Value> {
    let fixed = |driver: &Value| (driver["name"].clone(), driver["nodeID"].clone(), driver["topologyKeys"].clone());
    let stored = stored.list("spec.drivers").iter();
    stored.filter(|stored| desired.iter().any(|desired| fixed(desired) == fixed(stored))).cloned().collect()
}

/// Returns the claim as it is after node-side expansion.
fn with_resize_completed(claim: &Value, capacity: &str) -> Value {
    let mut new = claim.clone();
    set(&mut new, "status.capacity.storage", capacity);

    let conditions = claim.list("status.conditions").iter();
    let remaining: Vec<Value> =
        conditions.filter(|condition| !RESIZE_CONDITIONS.contains(&condition.text("type"))).cloned().collect();
    if remaining.is_empty() {
        remove(&mut new, "status.conditions");
    } else {
        set(&mut new, "status.conditions", remaining);
    }

    remove(&mut new, "status.allocatedResourceStatuses.storage");
    if new.at("status.allocatedResourceStatuses").as_object().is_some_and(serde_json::Map::is_empty) {
        remove(&mut new, "status.allocatedResourceStatuses");
    }

    new
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completed_resize_clears_pending_state() {
        let claim = json!({ "status": {
            "phase": "Bound", "capacity": { "storage": "1Gi" }, "allocatedResources": { "storage": "2Gi" },
            "allocatedResourceStatuses": { "storage": "NodeResizePending" },
            "conditions": [{ "type": "FileSystemResizePending", "status": "True" }, { "type": "Other", "status": "True" }],
        } });
        let expected = json!({ "status": {
            "phase": "Bound", "capacity": { "storage": "2Gi" }, "allocatedResources": { "storage": "2Gi" },
            "conditions": [{ "type": "Other", "status": "True" }],
        } });
        assert_eq!(with_resize_completed(&claim, "2Gi"), expected);
        assert_eq!(with_resize_completed(&expected, "2Gi"), expected);
    }

    #[test]
    fn only_the_node_of_a_directory_completes_its_delete_order() {
        let csi = json!({ "driver": LOCAL_PATH, "volumeHandle": "h", "volumeAttributes": { "node": "n1" } });
        let volume = json!({
            "metadata": { "uid": "pv", "annotations": { DELETE_ORDER: "0/claim" } },
            "spec": { "persistentVolumeReclaimPolicy": "Delete", "claimRef": { "uid": "claim" }, "csi": csi },
            "status": { "phase": "Released" },
        });

        let done = VolumeReport { uid: "pv".to_owned(), scrubbed: true, ..VolumeReport::default() };
        let completed = with_delete_outcome(&volume, "n1", &done).unwrap_or_default();
        assert_eq!(completed["metadata"]["annotations"][DELETE_ORDER], "done/claim");
        assert_eq!(with_delete_outcome(&volume, "n2", &done), None);

        let failed = VolumeReport { scrubbed: false, error: "in use".to_owned(), ..done };
        let waiting = with_delete_outcome(&volume, "n1", &failed).unwrap_or_default();
        assert_eq!((waiting.text("status.phase"), waiting.text("status.message")), ("Released", "in use"));
        assert_eq!(with_delete_outcome(&waiting, "n1", &failed), None, "a repeated failure must not wake the node");
    }

    #[test]
    fn only_a_node_of_the_record_reports_a_copy() {
        let record = Record { nodes: [("n1".to_owned(), Default::default())].into(), ..Record::default() };
        let volume = json!({ "metadata": { "annotations": { raftsman_api::replicated::RECORD_ANNOTATION: record.annotation() } } });

        let reported = with_copy_report(&volume, "n1", &CopyReport::default()).unwrap();
        assert_eq!(
            with_copy_report(&reported, "n1", &CopyReport::default()),
            None,
            "a repetition must not wake the node"
        );
        assert_eq!(with_copy_report(&volume, "n2", &CopyReport::default()), None);
    }

    #[test]
    fn only_the_assigned_node_recycles_a_volume() {
        let volume = json!({
            "metadata": { "annotations": { SCRUBBED_BY: "n1" } },
            "spec": { "persistentVolumeReclaimPolicy": "Recycle" }, "status": { "phase": "Released" },
        });
        assert!(is_scrubbed_by(&volume, "n1") && !is_scrubbed_by(&volume, "n2"));
        let mut kept = volume.clone();
        set(&mut kept, "spec.persistentVolumeReclaimPolicy", "Retain");
        assert!(!is_scrubbed_by(&kept, "n1"));
    }

    #[test]
    fn driver_with_changed_node_id_is_replaced() {
        let stored = json!({ "spec": { "drivers": [
            { "name": "a", "nodeID": "1" }, { "name": "b", "nodeID": "1" }, { "name": "c", "nodeID": "1" },
        ] } });
        let desired = [
            json!({ "name": "a", "nodeID": "1", "allocatable": { "count": 3 } }),
            json!({ "name": "b", "nodeID": "2" }),
        ];
        assert_eq!(unchanged_drivers(&stored, &desired), [json!({ "name": "a", "nodeID": "1" })]);
    }
}
