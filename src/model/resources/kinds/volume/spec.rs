//! Validation of a PersistentVolume spec, standalone or inline.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::sources::first_persistent_source;
use super::{SourceOwner, check_access_modes, validate_positive, validate_source, validate_volume_mode};
use crate::kinds::pod::node_selector;
use k8s_openapi::api::core::v1::PersistentVolumeSpec;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use serde_json::json;

const RECLAIM_POLICIES: &[&str] = &["Delete", "Recycle", "Retain"];
const MAX_NAME_AND_PORTAL_LEN: usize = 64;

/// Validates the spec of the PersistentVolume `name`.
pub fn validate(spec: &PersistentVolumeSpec, path: &str, name: &str) -> Vec<Cause> {
    let mut causes = validate_access_modes(spec, path);

    let capacity = spec.capacity.clone().unwrap_or_default();
    let at = format!("{path}.capacity");
    if capacity.is_empty() {
        causes.push(Cause::required(&at, ""));
    }
    if !capacity.contains_key("storage") || capacity.len() > 1 {
        causes.push(Cause::unsupported(&at, json!(capacity), &["storage"]));
    }
    for (resource, amount) in &capacity {
        causes.extend(validate_positive(&amount.0, &format!("{at}[{resource}]")));
    }

    let policy = spec.persistent_volume_reclaim_policy.as_deref().unwrap_or("");
    let at = format!("{path}.persistentVolumeReclaimPolicy");
    if !policy.is_empty() && !RECLAIM_POLICIES.contains(&policy) {
        causes.push(Cause::not_supported(&at, policy, RECLAIM_POLICIES));
    }

    let affinity = format!("{path}.nodeAffinity");
    match spec.node_affinity.as_ref().map(|affinity| &affinity.required) {
        Some(Some(required)) => causes.extend(node_selector(required, &format!("{affinity}.required"))),
        Some(None) => {
            causes.push(Cause::required(format!("{affinity}.required"), "must specify required node constraints"));
        }
        None => {}
    }

    causes.extend(validate_persistent_source(spec, path, name));
    let mounts_root = spec.host_path.as_ref().is_some_and(|host| host.path.starts_with('/') && is_root(&host.path));
    if mounts_root && policy == "Recycle" {
        causes.push(Cause::forbidden(at, "may not be 'recycle' for a hostPath mount of '/'"));
    }

    if let Some(class) = spec.storage_class_name.as_deref().filter(|class| !class.is_empty()) {
        causes.extend(invalid_each(&format!("{path}.storageClassName"), class, format::dns_subdomain(class)));
    }

    causes.extend(validate_volume_mode(&spec.volume_mode, &format!("{path}.volumeMode")));
    causes.extend(validate_attributes_class(spec, path));
    causes
}

fn validate_persistent_source(spec: &PersistentVolumeSpec, path: &str, name: &str) -> Vec<Cause> {
    let serialized = json!(spec);
    let mut causes = validate_source(&serialized, path, SourceOwner::PersistentVolume);

    match (first_persistent_source(&serialized), &spec.iscsi) {
        (Some("local"), _) if spec.node_affinity.is_none() => {
            causes.push(Cause::required(format!("{path}.nodeAffinity"), "Local volume requires node affinity"));
        }
        (Some("iscsi"), Some(iscsi))
            if iscsi.initiator_name.is_some()
                && name.len() + 1 + iscsi.target_portal.len() > MAX_NAME_AND_PORTAL_LEN =>
        {
            let detail = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if iscsi.initiatorName is specified.";
            causes.push(Cause::invalid(format!("{path}.iscsi.targetportal"), iscsi.target_portal.as_str(), detail));
        }
        _ => {}
    }
    causes
}

/// Whether an absolute path resolves to `/`.
fn is_root(path: &str) -> bool {
    let depth = path.split('/').fold(0_usize, |depth, step| match step {
        "" | "." => depth,
        ".." => depth.saturating_sub(1),
        _ => depth + 1,
    });
    depth == 0
}

fn validate_access_modes(spec: &PersistentVolumeSpec, path: &str) -> Vec<Cause> {
    let at = format!("{path}.accessModes");
    if spec.access_modes.as_ref().is_none_or(Vec::is_empty) {
        return vec![Cause::required(at, "")];
    }
    check_access_modes(spec.access_modes.as_deref(), &at)
}

fn validate_attributes_class(spec: &PersistentVolumeSpec, path: &str) -> Vec<Cause> {
    let (Some(class), at) = (&spec.volume_attributes_class_name, format!("{path}.volumeAttributesClassName")) else {
        return Vec::new();
    };

    let mut causes = if class.is_empty() {
        vec![Cause::required(at, "an empty string is disallowed")]
    } else {
        invalid_each(&at, class, format::dns_subdomain(class))
    };

    if spec.csi.is_none() {
        let detail = "has to be specified when using volumeAttributesClassName";
        causes.push(Cause::required(format!("{path}.csi"), detail));
    }

    causes
}

/// Validates the inline CSI volume spec of a VolumeAttachment.
pub fn validate_inline(spec: &PersistentVolumeSpec, path: &str) -> Vec<Cause> {
    let inline = "in the context of inline volumes";
    let mut causes = Vec::new();
    for (field, given) in [
        ("claimRef", spec.claim_ref.is_some()),
        ("capacity", spec.capacity.as_ref().is_some_and(|capacity| !capacity.is_empty())),
        ("nodeAffinity", spec.node_affinity.is_some()),
        ("storageClassName", spec.storage_class_name.as_ref().is_some_and(|class| !class.is_empty())),
    ] {
        if given {
            causes.push(Cause::forbidden(format!("{path}.{field}"), format!("may not be specified {inline}")));
        }
    }

    if spec.csi.is_none() {
        causes.push(Cause::required(format!("{path}.csi"), &format!("has to be specified {inline}")));
    }

    causes.extend(validate_access_modes(spec, path));
    for (field, value, only, detail) in [
        ("persistentVolumeReclaimPolicy", &spec.persistent_volume_reclaim_policy, "Retain", "may only be Retain"),
        ("volumeMode", &spec.volume_mode, "Filesystem", "may not specify volumeMode other than Filesystem"),
    ] {
        if value.as_deref().is_some_and(|value| value != only) {
            causes.push(Cause::forbidden(format!("{path}.{field}"), format!("{detail} {inline}")));
        }
    }

    causes.extend(validate_persistent_source(spec, path, ""));
    causes
}
