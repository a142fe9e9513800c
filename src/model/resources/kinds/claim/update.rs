//! The fields of a PersistentVolumeClaim that an update may not change (upstream
//! `ValidatePersistentVolumeClaimUpdate`).
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use crate::kinds::resource_list::parse_quantity;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use raftsman_api::volumes::BETA_CLASS_ANNOTATION;
use raftsman_apimachinery::cause::immutable;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::status::Cause;
use std::collections::BTreeMap;

type Amounts = Option<BTreeMap<String, ApiQuantity>>;

pub(super) fn validate(new: &PersistentVolumeClaim, old: &PersistentVolumeClaim) -> Vec<Cause> {
    let spec = new.spec.clone().unwrap_or_default();
    let old_spec = old.spec.clone().unwrap_or_default();
    let old_status = old.status.clone().unwrap_or_default();

    let mut causes = Vec::new();
    causes.extend(validate_class_annotation(new, old));

    if changes_immutable_fields(&spec, &old_spec, old) {
        let detail =
            "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";
        causes.push(Cause::forbidden("spec", detail));
    }

    // The request may be lowered after a failed expansion, but a volume never shrinks.
    let requested = requested_storage(&spec);
    if requested < requested_storage(&old_spec) && requested <= storage(&old_status.capacity) {
        causes.push(Cause::forbidden("spec.resources.requests.storage", "field can not be less than status.capacity"));
    }

    causes.extend(immutable("volumeMode", &spec.volume_mode, &old_spec.volume_mode));

    let attributes_class = &spec.volume_attributes_class_name;
    if old_status.current_volume_attributes_class_name.is_some()
        && *attributes_class != old_spec.volume_attributes_class_name
        && attributes_class.as_ref().is_none_or(String::is_empty)
    {
        let detail = "may not be removed or emptied when status.currentVolumeAttributesClassName is set";
        causes.push(Cause::forbidden("spec.volumeAttributesClassName", detail));
    }
    causes
}

fn annotated_class(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.metadata.annotations.as_ref()?.get(BETA_CLASS_ANNOTATION).map(String::as_str)
}

fn named_class(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.storage_class_name.as_deref()
}

/// The annotation may be removed only by the update that moves its value to `spec.storageClassName`.
fn validate_class_annotation(new: &PersistentVolumeClaim, old: &PersistentVolumeClaim) -> Vec<Cause> {
    let is_moved =
        named_class(old).is_none() && annotated_class(new).is_none() && named_class(new) == annotated_class(old);
    if is_moved {
        return Vec::new();
    }

    let path = format!("metadata.annotations.{BETA_CLASS_ANNOTATION}");
    immutable(&path, &annotated_class(new).unwrap_or(""), &annotated_class(old).unwrap_or(""))
}

fn changes_immutable_fields(
    spec: &PersistentVolumeClaimSpec,
    old_spec: &PersistentVolumeClaimSpec,
    old: &PersistentVolumeClaim,
) -> bool {
    let mut allowed = old_spec.clone();

    // Binding and retroactive assignment of the default class fill in empty fields.
    if old_spec.volume_name.as_ref().is_none_or(String::is_empty) {
        allowed.volume_name.clone_from(&spec.volume_name);
    }

    let matches_annotation = annotated_class(old).is_none_or(|class| spec.storage_class_name.as_deref() == Some(class));
    if old_spec.storage_class_name.is_none() && matches_annotation {
        allowed.storage_class_name.clone_from(&spec.storage_class_name);
    }

    let resources = spec.resources.clone().unwrap_or_default();
    let old_resources = old_spec.resources.clone().unwrap_or_default();
    let mut requests = parsed(&resources.requests);

    if old.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Bound")) {
        allowed.volume_attributes_class_name.clone_from(&spec.volume_attributes_class_name);
        if !requests.is_empty() {
            requests.insert("storage", requested_storage(old_spec));
        }
    }

    // Amounts are compared by value, so that `1Gi` equals `1073741824`.
    allowed.resources.clone_from(&spec.resources);
    allowed != *spec
        || requests != parsed(&old_resources.requests)
        || parsed(&resources.limits) != parsed(&old_resources.limits)
}

fn parsed(amounts: &Amounts) -> BTreeMap<&str, Quantity> {
    amounts.iter().flatten().map(|(name, amount)| (name.as_str(), parse_quantity(amount))).collect()
}

fn storage(amounts: &Amounts) -> Quantity {
    amounts.as_ref().and_then(|amounts| amounts.get("storage")).map(parse_quantity).unwrap_or_default()
}

fn requested_storage(spec: &PersistentVolumeClaimSpec) -> Quantity {
    spec.resources.as_ref().map(|resources| storage(&resources.requests)).unwrap_or_default()
}
