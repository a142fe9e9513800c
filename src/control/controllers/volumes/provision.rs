//! The local-path provisioner: one directory per claim, on the node of its first consumer.

use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume,
    PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeSpec, VolumeNodeAffinity,
};
use k8s_openapi::api::storage::v1::StorageClass;
use raftsman_api::volumes::{HOSTNAME, LOCAL_PATH, LOCAL_PATH_NODE, PROVISIONED_BY};
use raftsman_apimachinery::quantity::Quantity;
use raftsman_reconciler::Action;
use raftsman_reconciler::objects::{self, NODES};
use raftsman_reconciler::volume_matching::claim_reference;
use raftsman_state::Key;
use raftsman_state::{Object, View};
use std::collections::BTreeMap;

/// Why a claim cannot be served by a directory.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProvisionError {
    #[error(
        "dataSource {kind} {name:?} is not supported: this class cannot clone or restore volumes; use the class of a CSI driver that can, or copy the files with a pod"
    )]
    DataSource { kind: String, name: String },
    #[error("volumeMode Block is not supported: a directory is not a block device")]
    BlockMode,
    #[error("access mode {mode} is not supported: a directory is accessible only from its own node")]
    SharedAccess { mode: String },
    #[error("a selector is not supported for dynamically provisioned volumes")]
    Selector,
    #[error("volumeAttributesClassName is not supported: a directory has no attributes")]
    AttributesClass,
    #[error("node {node:?} is not in the cluster")]
    UnknownNode { node: String },
    #[error(transparent)]
    Serialize(#[from] serde_json::Error),
}

/// The name of the volume provisioned for a claim; the same on every attempt.
pub(super) fn name(claim: &Object) -> String {
    format!("pvc-{}", claim.meta.uid)
}

/// Whether the volume is a local-path directory.
pub(super) fn is_directory(volume: &PersistentVolume) -> bool {
    let source = volume.spec.as_ref().and_then(|spec| spec.csi.as_ref());
    source.is_some_and(|source| source.driver == LOCAL_PATH)
}

/// The claim's request, if it exceeds its directory's recorded capacity. A directory is limited only by the disk.
pub(super) fn expanded_capacity(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Option<String> {
    let requests = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref();
    let requested = requests?.get("storage")?;
    let capacity = volume.spec.as_ref()?.capacity.as_ref()?.get("storage")?;
    let is_larger = requested.0.parse::<Quantity>().ok()? > capacity.0.parse().ok()?;
    (is_larger && is_directory(volume)).then(|| requested.0.clone())
}

/// Why a claim that asks for initial content cannot be a directory, which always starts empty.
pub(super) fn unsupported_source(claim: &PersistentVolumeClaim) -> Option<ProvisionError> {
    let spec = claim.spec.as_ref()?;
    let source = spec.data_source.as_ref().map(|source| (&source.kind, &source.name));
    let (kind, name) = source.or(spec.data_source_ref.as_ref().map(|source| (&source.kind, &source.name)))?;

    Some(ProvisionError::DataSource { kind: kind.clone(), name: name.clone() })
}

/// Checks that the claim asks for nothing that a directory lacks.
fn check_supported(spec: &PersistentVolumeClaimSpec) -> Result<(), ProvisionError> {
    if spec.volume_mode.as_deref() == Some("Block") {
        return Err(ProvisionError::BlockMode);
    }

    let mut modes = spec.access_modes.iter().flatten();
    if let Some(mode) = modes.find(|mode| matches!(mode.as_str(), "ReadWriteMany" | "ReadOnlyMany")) {
        return Err(ProvisionError::SharedAccess { mode: mode.clone() });
    }

    if spec.selector.is_some() {
        return Err(ProvisionError::Selector);
    }

    if spec.volume_attributes_class_name.as_deref().is_some_and(|name| !name.is_empty()) {
        return Err(ProvisionError::AttributesClass);
    }

    Ok(())
}

/// The action that creates the volume for a claim on a node.
pub(super) fn local_path(
    view: &View,
    object: &Object,
    claim: &PersistentVolumeClaim,
    class_name: &str,
    class: &StorageClass,
    node: &str,
) -> Result<Action, ProvisionError> {
    let spec = claim.spec.clone().unwrap_or_default();
    check_supported(&spec)?;

    let (_, typed) = objects::get::<Node>(view, &Key::new(&NODES, "", node))
        .ok_or_else(|| ProvisionError::UnknownNode { node: node.to_owned() })?;
    let hostname = typed.metadata.labels.as_ref().and_then(|labels| labels.get(HOSTNAME)).cloned();
    let hostname = hostname.unwrap_or_else(|| node.to_owned());

    let name = name(object);
    let mut volume = PersistentVolume::default();
    volume.metadata.name = Some(name.clone());
    volume.metadata.annotations = Some(BTreeMap::from([(PROVISIONED_BY.to_owned(), LOCAL_PATH.to_owned())]));

    let requirement =
        NodeSelectorRequirement { key: HOSTNAME.to_owned(), operator: "In".to_owned(), values: Some(vec![hostname]) };
    let term = NodeSelectorTerm { match_expressions: Some(vec![requirement]), match_fields: None };
    volume.spec = Some(PersistentVolumeSpec {
        access_modes: spec.access_modes,
        capacity: spec.resources.and_then(|resources| resources.requests),
        claim_ref: Some(claim_reference(object)),
        csi: Some(CSIPersistentVolumeSource {
            driver: LOCAL_PATH.to_owned(),
            volume_handle: name.clone(),
            volume_attributes: Some(BTreeMap::from([(LOCAL_PATH_NODE.to_owned(), node.to_owned())])),
            ..CSIPersistentVolumeSource::default()
        }),
        node_affinity: Some(VolumeNodeAffinity { required: Some(NodeSelector { node_selector_terms: vec![term] }) }),
        persistent_volume_reclaim_policy: class.reclaim_policy.clone(),
        storage_class_name: Some(class_name.to_owned()),
        volume_mode: spec.volume_mode,
        ..PersistentVolumeSpec::default()
    });

    let object = serde_json::to_value(&volume)?;
    Ok(Action::Create { key: super::claim::volume_key(&name), object })
}
