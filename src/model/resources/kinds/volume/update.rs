//! The fields of a PersistentVolume that an update may not change (upstream `ValidatePersistentVolumeUpdate`).
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use k8s_openapi::api::core::v1::{PersistentVolumeSpec, VolumeNodeAffinity};
use raftsman_apimachinery::cause::immutable;
use raftsman_apimachinery::status::Cause;
use serde_json::json;

/// The node labels that replace beta labels.
const STABLE_LABELS: &[(&str, &str)] = &[
    ("beta.kubernetes.io/arch", "kubernetes.io/arch"),
    ("beta.kubernetes.io/instance-type", "node.kubernetes.io/instance-type"),
    ("beta.kubernetes.io/os", "kubernetes.io/os"),
    ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
    ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
];

pub(super) fn validate(new: &PersistentVolumeSpec, old: &PersistentVolumeSpec) -> Vec<Cause> {
    let mut causes = Vec::new();
    if changes_source(new, old) {
        let detail = "spec.persistentvolumesource is immutable after creation";
        causes.push(Cause::forbidden("spec.persistentvolumesource", detail));
    }

    causes.extend(immutable("volumeMode", &new.volume_mode, &old.volume_mode));

    if let Some(old_affinity) = &old.node_affinity
        && new.node_affinity.as_ref().is_none_or(|affinity| changes_affinity(affinity, old_affinity))
    {
        let detail = "field is immutable, except for updating from beta label to GA";
        causes.push(Cause::invalid("nodeAffinity", json!(new.node_affinity), detail));
    }

    if old.volume_attributes_class_name.is_some() && new.volume_attributes_class_name.is_none() {
        let detail = "update from non-nil value to nil is forbidden";
        causes.push(Cause::forbidden("spec.volumeAttributesClassName", detail));
    }
    causes
}

/// A CSI volume may gain the secret for its expansion.
fn changes_source(new: &PersistentVolumeSpec, old: &PersistentVolumeSpec) -> bool {
    let mut new_source = source_of(new);
    if let (Some(csi), Some(old_csi)) = (&mut new_source.csi, &old.csi)
        && old_csi.controller_expand_secret_ref.is_none()
    {
        csi.controller_expand_secret_ref = None;
    }

    new_source != source_of(old)
}

fn source_of(spec: &PersistentVolumeSpec) -> PersistentVolumeSpec {
    PersistentVolumeSpec {
        access_modes: None,
        capacity: None,
        claim_ref: None,
        mount_options: None,
        node_affinity: None,
        persistent_volume_reclaim_policy: None,
        storage_class_name: None,
        volume_attributes_class_name: None,
        volume_mode: None,
        ..spec.clone()
    }
}

/// Whether anything changes besides beta labels that are replaced by their stable forms.
fn changes_affinity(new: &VolumeNodeAffinity, old: &VolumeNodeAffinity) -> bool {
    let new_terms = new.required.iter().flat_map(|selector| &selector.node_selector_terms);
    let new_expressions = new_terms.flat_map(|term| term.match_expressions.iter().flatten());

    let mut migrated = old.clone();
    let old_terms = migrated.required.iter_mut().flat_map(|selector| &mut selector.node_selector_terms);
    let old_expressions = old_terms.flat_map(|term| term.match_expressions.iter_mut().flatten());

    for (old_expression, new_expression) in old_expressions.zip(new_expressions) {
        if STABLE_LABELS.iter().any(|(beta, stable)| old_expression.key == *beta && new_expression.key == *stable) {
            old_expression.key.clone_from(&new_expression.key);
        }
    }

    migrated != *new
}
