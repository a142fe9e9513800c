//! What nodes report of storage: the drivers that they have, and what they did to volumes.

use crate::nodes::reports::{Refusal, Reports, answer, target};
use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_api::kind::Subresource;
use raftsman_api::value::{At, remove, set};
use raftsman_api::volumes::{DELETE_ORDER, DeleteOrder, LOCAL_PATH, SCRUBBED_BY, directory_node};
use raftsman_apiserver::write::{Target, WriteOptions};
use raftsman_proto::v1::{Answer, DriversReport, VolumeReport};
use raftsman_state::{Key, Resource};
use serde_json::{Value, json};

/// What a claim says while only its node has yet to make room.
const PENDING: &[&str] = &["FileSystemResizePending", "Resizing"];

impl Reports {
    /// The drivers that have registered with the node: its `CSINode`.
    pub async fn drivers(&self, report: DriversReport) -> Answer {
        let result = self.registered(&report).await;
        answer(report.sequence, result)
    }

    async fn registered(&self, report: &DriversReport) -> Result<(), Refusal> {
        let about = |error: serde_json::Error| Refusal::Other(format!("drivers of node {}: {error}", self.node));
        let mut wanted: Value = serde_json::from_slice(&report.json).map_err(about)?;
        let target = target("storage.k8s.io", "csinodes", "", &self.node)?;
        let drivers = wanted.list("spec.drivers").to_vec();
        // What a driver says of its node is fixed: one that says something else now is another one.
        for same in [true, false] {
            let changed = self.api.modify(&self.caller, &target, |held| {
                let next = if same { same_drivers(held, &drivers) } else { drivers.clone() };
                let mut new = held.clone();
                set(&mut new, "spec.drivers", next);
                (new != *held).then_some(new)
            });
            match changed.await {
                Err(status) if status.code == 404 => break,
                result => drop(result?),
            }
        }
        let view = self.api.store().view();
        if view.get(&Key::new(&Resource::from("storage.k8s.io/csinodes"), "", &self.node)).is_some() {
            return Ok(());
        }
        let Some(node) = view.get(&Key::new(&Resource::from("nodes"), "", &self.node)) else {
            return Err(Refusal::Other(format!("node {} is not in the cluster yet", self.node)));
        };
        let owner =
            json!([{ "apiVersion": "v1", "kind": "Node", "name": self.node, "uid": node.meta.uid.to_string() }]);
        set(&mut wanted, "metadata", json!({ "name": self.node, "ownerReferences": owner }));
        set(&mut wanted, "spec.drivers", drivers);
        self.api.create(&self.caller, &target.named_as(""), wanted, &WriteOptions::default()).await?;
        Ok(())
    }

    /// What the node has done to a volume.
    pub async fn volume(&self, report: VolumeReport) -> Answer {
        let result = self.changed(&report).await;
        answer(report.sequence, result)
    }

    async fn changed(&self, report: &VolumeReport) -> Result<(), Refusal> {
        let volume = target("", "persistentvolumes", "", &report.name)?;
        let view = self.api.store().view();
        let held = view.get(&Key::new(&Resource::from("persistentvolumes"), "", &report.name));
        let held = held.filter(|held| *held.meta.uid == *report.uid).ok_or(Refusal::Gone)?;
        let json: Value = serde_json::from_slice(&held.json)
            .map_err(|error| Refusal::Other(format!("persistentvolume {}: {error}", report.name)))?;
        if report.scrubbed || !report.error.is_empty() {
            return match json.text("spec.csi.driver") {
                LOCAL_PATH => self.directory_deleted(report, &volume).await,
                _ => self.scrubbed(report, &volume).await,
            };
        }
        let claim = json.at("spec.claimRef");
        let (namespace, name, uid) = (claim.text("namespace"), claim.text("name"), claim.text("uid").to_owned());
        let target = target("", "persistentvolumeclaims", namespace, name)?.part(Subresource::Status);
        let changed = self.api.modify(&self.caller, &target, |claim| {
            let ours = claim.text("metadata.uid") == uid && claim.text("spec.volumeName") == report.name;
            ours.then(|| grown(claim, &report.capacity)).filter(|new| new != claim)
        });
        changed.await?;
        Ok(())
    }

    /// Records the outcome of a [`DeleteOrder`]. The volume controller then removes the object.
    async fn directory_deleted(&self, report: &VolumeReport, target: &Target) -> Result<(), Refusal> {
        let status = target.part(Subresource::Status);
        let target = if report.scrubbed { target } else { &status };
        let recorded = self.api.modify(&self.caller, target, |volume| with_delete_outcome(volume, &self.node, report));
        recorded.await.map(drop).map_err(Refusal::from)
    }

    /// A volume to be recycled is anybody's again, or says why not.
    async fn scrubbed(&self, report: &VolumeReport, target: &Target) -> Result<(), Refusal> {
        let released = |volume: &Value| volume.text("metadata.uid") == report.uid && is_scrubbed_by(volume, &self.node);
        if report.scrubbed {
            let freed = self.api.modify(&self.caller, target, |volume| {
                let mut new = released(volume).then(|| volume.clone())?;
                remove(&mut new, "spec.claimRef");
                let own = new.get_mut("metadata").and_then(|metadata| metadata.get_mut("annotations"));
                if let Some(all) = own.and_then(Value::as_object_mut) {
                    all.remove(SCRUBBED_BY);
                }
                Some(new)
            });
            return freed.await.map(drop).map_err(Refusal::from);
        }
        let status = target.part(Subresource::Status);
        let failed = self.api.modify(&self.caller, &status, |volume| {
            let mut new = released(volume).then(|| volume.clone())?;
            let status = json!({ "phase": "Failed", "reason": "VolumeFailedRecycle", "message": report.error });
            set(&mut new, "status", status);
            Some(new)
        });
        failed.await.map(drop).map_err(Refusal::from)
    }
}

/// The volume after a node's report on its delete order; `None` if this node has no such order or nothing changes.
fn with_delete_outcome(volume: &Value, node: &str, report: &VolumeReport) -> Option<Value> {
    let typed: PersistentVolume = serde_json::from_value(volume.clone()).ok()?;
    let pending = matches!(DeleteOrder::of(&typed), Some(DeleteOrder::Pending(_)));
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

/// The volume is to be recycled, and by this node: what another one says of it comes too late.
fn is_scrubbed_by(volume: &Value, node: &str) -> bool {
    volume.text("status.phase") == "Released"
        && volume.text("spec.persistentVolumeReclaimPolicy") == "Recycle"
        && volume.at("metadata.annotations")[SCRUBBED_BY] == *node
}

/// The held drivers that are still there and say the same.
fn same_drivers(held: &Value, wanted: &[Value]) -> Vec<Value> {
    let fixed = |driver: &Value| (driver["name"].clone(), driver["nodeID"].clone(), driver["topologyKeys"].clone());
    let held = held.list("spec.drivers").iter();
    held.filter(|held| wanted.iter().any(|wanted| fixed(wanted) == fixed(held))).cloned().collect()
}

/// The claim once its node has made room.
fn grown(claim: &Value, capacity: &str) -> Value {
    let mut new = claim.clone();
    set(&mut new, "status.capacity.storage", capacity);
    let conditions = claim.list("status.conditions").iter();
    let left: Vec<Value> = conditions.filter(|one| !PENDING.contains(&one.text("type"))).cloned().collect();
    if left.is_empty() {
        remove(&mut new, "status.conditions");
    } else {
        set(&mut new, "status.conditions", left);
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
    fn a_claim_that_has_grown_waits_for_nothing_any_more() {
        let claim = json!({ "status": {
            "phase": "Bound", "capacity": { "storage": "1Gi" }, "allocatedResources": { "storage": "2Gi" },
            "allocatedResourceStatuses": { "storage": "NodeResizePending" },
            "conditions": [{ "type": "FileSystemResizePending", "status": "True" }, { "type": "Other", "status": "True" }],
        } });
        let expected = json!({ "status": {
            "phase": "Bound", "capacity": { "storage": "2Gi" }, "allocatedResources": { "storage": "2Gi" },
            "conditions": [{ "type": "Other", "status": "True" }],
        } });
        assert_eq!(grown(&claim, "2Gi"), expected);
        assert_eq!(grown(&expected, "2Gi"), expected);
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
    fn only_the_node_that_was_told_to_scrubs_a_volume() {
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
    fn a_driver_that_says_something_else_is_another_one() {
        let held = json!({ "spec": { "drivers": [
            { "name": "a", "nodeID": "1" }, { "name": "b", "nodeID": "1" }, { "name": "c", "nodeID": "1" },
        ] } });
        let wanted = [
            json!({ "name": "a", "nodeID": "1", "allocatable": { "count": 3 } }),
            json!({ "name": "b", "nodeID": "2" }),
        ];
        assert_eq!(same_drivers(&held, &wanted), [json!({ "name": "a", "nodeID": "1" })]);
    }
}
