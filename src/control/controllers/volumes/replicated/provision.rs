//! Creates the PersistentVolume of a claim. Its record then has the nodes create the copies.

use super::placement::{Nodes, choose, explain};
use super::quantity;
use crate::volumes::claim::volume_key;
use crate::volumes::provision;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use raftsman_api::replicated::{
    COPIES, DRIVER, Demand, FIRST_LEVEL, Health, MAX_SIZE, Placement, RECORD_ANNOTATION, Record, Scrub, group_name,
    size_for, storage_bytes,
};
use raftsman_api::volumes::PROVISIONED_BY;
use raftsman_reconciler::volume_matching::claim_reference;
use raftsman_reconciler::{Action, Now, objects};
use raftsman_state::{Object, View, level};
use serde_json::json;

/// Why a claim cannot get a replicated volume.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(in crate::volumes) enum ProvisionError {
    #[error("replicated volumes need cluster level {FIRST_LEVEL}; finish the upgrade")]
    Level,
    #[error("{0} is not supported: a replicated volume is an empty ext4 file system for the pods of one node")]
    Unsupported(String),
    #[error("a replicated volume holds at most {} TiB", MAX_SIZE >> 40)]
    TooLarge,
    #[error("a replicated volume needs {COPIES} nodes with room for it, and {found} qualify: {reasons}")]
    TooFewNodes { found: usize, reasons: String },
}

/// Whether the volume has yet to get all its copies. Its claim is bound only then.
pub(in crate::volumes) fn is_unfinished(volume: &Object) -> bool {
    objects::decode::<PersistentVolume>(volume)
        .is_some_and(|volume| group_name(&volume).is_some() && Record::of(&volume).is_new)
}

fn check_supported(claim: &PersistentVolumeClaim, class: &StorageClass) -> Result<(), ProvisionError> {
    let spec = claim.spec.clone().unwrap_or_default();
    let shared_mode = spec.access_modes.iter().flatten().find(|mode| mode.ends_with("Many"));

    let features = [
        (spec.volume_mode.as_deref() == Some("Block"), "volumeMode Block".to_owned()),
        (shared_mode.is_some(), format!("access mode {}", shared_mode.map_or("", String::as_str))),
        (spec.data_source.is_some() || spec.data_source_ref.is_some(), "a dataSource".to_owned()),
        (spec.selector.is_some(), "a selector".to_owned()),
        (
            spec.volume_attributes_class_name.is_some_and(|name| !name.is_empty()),
            "volumeAttributesClassName".to_owned(),
        ),
        (class.parameters.iter().flatten().next().is_some(), "a class with parameters".to_owned()),
        (class.allowed_topologies.iter().flatten().next().is_some(), "a class with allowedTopologies".to_owned()),
    ];
    features
        .into_iter()
        .find(|(is_used, _)| *is_used)
        .map_or(Ok(()), |(_, feature)| Err(ProvisionError::Unsupported(feature)))
}

/// The action that creates the volume. `selected` is the node of the claim's first pod, which gets a copy if it can.
pub(in crate::volumes) fn create(
    view: &View,
    (object, claim): (&Object, &PersistentVolumeClaim),
    class: &StorageClass,
    selected: Option<&str>,
    now: &Now,
) -> Result<Action, ProvisionError> {
    if level::cluster_level(view) < FIRST_LEVEL {
        return Err(ProvisionError::Level);
    }
    check_supported(claim, class)?;

    let spec = claim.spec.clone().unwrap_or_default();
    let size = size_for(storage_bytes(spec.resources.as_ref().and_then(|all| all.requests.as_ref())).unwrap_or(0));
    if size > MAX_SIZE {
        return Err(ProvisionError::TooLarge);
    }

    let name = provision::name(object);
    let selected =
        selected.filter(|node| view.node(node).is_some_and(|node| node.obstacle(Demand::copy(size)).is_none()));

    let mut chosen: Vec<&str> = selected.into_iter().collect();
    while chosen.len() < COPIES {
        let Some(node) = choose(view, &name, size, &chosen, |_| true) else {
            return Err(ProvisionError::TooFewNodes { found: chosen.len(), reasons: explain(view, size, &chosen) });
        };
        chosen.push(node);
    }

    let now = now.time.as_second();
    let record = Record {
        cluster_epoch: view.epoch(),
        is_new: true,
        is_unformatted: true,
        nodes: chosen.into_iter().map(|node| (node.to_owned(), Placement::default())).collect(),
        scrub: Scrub { finished: now, finding: None },
        health: Health { since: now, ..Health::default() },
        ..Record::default()
    };

    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": { "name": name, "annotations": { PROVISIONED_BY: DRIVER, RECORD_ANNOTATION: record.annotation() } },
        "spec": {
            "accessModes": spec.access_modes,
            "capacity": { "storage": quantity(size) },
            "claimRef": claim_reference(object),
            "csi": { "driver": DRIVER, "volumeHandle": name, "fsType": "ext4" },
            "mountOptions": class.mount_options.as_deref().unwrap_or_default(),
            "persistentVolumeReclaimPolicy": class.reclaim_policy.as_deref().unwrap_or("Delete"),
            "storageClassName": class.metadata.name,
            "volumeMode": "Filesystem",
        },
    });
    Ok(Action::Create { key: volume_key(&name), object: volume })
}
