//! `dataSource` and its successor `dataSourceRef`.
//!
//! Mirrors Kubernetes' `pkg/api/persistentvolumeclaim/util.go`.

use k8s_openapi::api::core::v1::PersistentVolumeClaimSpec;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, remove, set};
use serde_json::Value;

const SOURCE: &str = "spec.dataSource";
const SOURCE_REF: &str = "spec.dataSourceRef";

/// Kubernetes drops such a source unless a feature gate is on. Here it is kept, or the volume would start empty.
fn is_cross_namespace(claim: &Value) -> bool {
    !claim.text("spec.dataSourceRef.namespace").is_empty()
}

/// Drops unsupported sources, and mirrors the two fields into each other. `old` is null on create.
pub(super) fn normalize(claim: &mut Value, old: &Value) {
    if claim.at(SOURCE) == old.at(SOURCE) && claim.at(SOURCE_REF) == old.at(SOURCE_REF) {
        return;
    }

    let had_source = old.has(SOURCE) || old.has(SOURCE_REF);
    if !had_source && !claim.has(SOURCE_REF) && !is_claim_or_snapshot(claim.at(SOURCE)) {
        remove(claim, SOURCE);
    }

    if !claim.has(SOURCE_REF) {
        let source = claim.at(SOURCE).clone();
        set(claim, SOURCE_REF, source);
    } else if !claim.has(SOURCE) && !is_cross_namespace(claim) {
        let source = claim.at(SOURCE_REF).clone();
        set(claim, SOURCE, source);
        remove(claim, "spec.dataSource.namespace");
    }
}

/// Upstream does not check the format of the API group in an update of such a claim.
pub(super) fn has_api_group(spec: &PersistentVolumeClaimSpec) -> bool {
    spec.data_source.as_ref().is_some_and(|source| source.api_group.is_some())
        || spec.data_source_ref.as_ref().is_some_and(|source| source.api_group.is_some())
}

fn is_claim_or_snapshot(source: &Value) -> bool {
    let group_and_kind = (source.text("apiGroup"), source.text("kind"));
    matches!(group_and_kind, ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot"))
}

/// Validates `dataSource` and `dataSourceRef`, which must match if both are set.
pub(super) fn validate(spec: &PersistentVolumeClaimSpec, path: &str) -> Vec<Cause> {
    let source_path = format!("{path}.dataSource");
    let ref_path = format!("{path}.dataSourceRef");

    let mut causes = Vec::new();
    if let Some(source) = &spec.data_source {
        causes.extend(validate_data_source(&source.api_group, &source.kind, &source.name, &source_path));
    }

    let Some(source) = &spec.data_source_ref else {
        return causes;
    };
    causes.extend(validate_data_source(&source.api_group, &source.kind, &source.name, &ref_path));

    let source_namespace = source.namespace.as_deref().filter(|namespace| !namespace.is_empty());
    if let Some(namespace) = source_namespace {
        causes.extend(invalid_each(&format!("{ref_path}.namespace"), namespace, format::dns_label(namespace)));
    }

    match &spec.data_source {
        Some(_) if source_namespace.is_some() => {
            let detail = "may not be specified when dataSourceRef.namespace is specified";
            causes.push(Cause::invalid(path, source_path, detail));
        }
        Some(other)
            if (&other.api_group, &other.kind, &other.name) != (&source.api_group, &source.kind, &source.name) =>
        {
            causes.push(Cause::invalid(path, source_path, "must match dataSourceRef"));
        }
        _ => {}
    }
    causes
}

fn validate_data_source(group: &Option<String>, kind: &str, name: &str, path: &str) -> Vec<Cause> {
    let group = group.as_deref().unwrap_or("");
    let missing = [("name", name), ("kind", kind)].into_iter().filter(|(_, value)| value.is_empty());
    let mut causes: Vec<Cause> = missing.map(|(field, _)| Cause::required(format!("{path}.{field}"), "")).collect();

    if !group.is_empty() {
        causes.extend(invalid_each(&format!("{path}.apiGroup"), group, format::dns_subdomain(group)));
    } else if kind != "PersistentVolumeClaim" {
        let detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
        causes.push(Cause::invalid(path, kind, detail));
    }
    causes
}
