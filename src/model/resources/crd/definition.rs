//! Builds the served kinds from a CustomResourceDefinition.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/customresource_handler.go`.

use super::CustomKind;
use super::column::PrinterColumn;
use super::version_schema::VersionSchema;
use crate::kind::{KindInfo, ScalePaths, Strategy, Subresource, intern, intern_all};
use raftsman_api::version::Priority;
use raftsman_apimachinery::jsonpath::Template;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::sync::Arc;

/// API group of CRDs.
pub const GROUP: &str = "apiextensions.k8s.io";
/// The CRD resource, as named in storage keys.
pub const CRDS: &str = "apiextensions.k8s.io/customresourcedefinitions";

/// Index of CRDs by `GROUP/KIND`.
pub const KIND_INDEX: &str = "defines";

/// Whether a custom resource of this name would share its table with the masters' own records. The other internal tables
/// have the group `raftsman`, which no CRD can have; use that one for new tables.
pub fn is_reserved(group: &str, plural: &str) -> bool {
    group == "raftsman.io" && ["members", "pki", "renewals", "revocations"].contains(&plural)
}

/// One kind per served version; none until the CRD is established. `revision` is the CRD's.
pub fn served_kinds(crd: &Value, revision: u64) -> Vec<Arc<dyn Strategy>> {
    let schema_of = |version: &Value| {
        let schema = version.at("schema.openAPIV3Schema").clone();
        VersionSchema::new(move || schema.clone())
    };
    let schemas: Vec<_> = crd.list("spec.versions").iter().map(schema_of).collect();

    custom_kinds(crd, &schemas, revision).into_iter().map(|kind| kind as Arc<dyn Strategy>).collect()
}

/// See [`served_kinds`]. `schemas` has an entry for each version, and those in `crd` are not read.
pub(super) fn custom_kinds(crd: &Value, schemas: &[Arc<VersionSchema>], revision: u64) -> Vec<Arc<CustomKind>> {
    // A stored CRD may have a reserved name, and a client may write one to the status.
    if !meta::condition_is_true(crd, "Established")
        || is_reserved(crd.text("spec.group"), crd.text("status.acceptedNames.plural"))
    {
        return Vec::new();
    }

    let versions = crd.list("spec.versions").iter().zip(schemas);
    let storage = versions.clone().find(|(version, _)| version.flag("storage"));
    let Some(storage) = storage.map(|(version, schema)| Arc::new(build_kind(crd, version, schema, None, revision)))
    else {
        return Vec::new();
    };

    let served = versions.filter(|(version, _)| version.flag("served"));
    served
        .map(|(version, schema)| {
            if version.flag("storage") {
                storage.clone()
            } else {
                Arc::new(build_kind(crd, version, schema, Some(storage.clone()), revision))
            }
        })
        .collect()
}

fn build_kind(
    crd: &Value,
    version: &Value,
    schema: &Arc<VersionSchema>,
    storage: Option<Arc<CustomKind>>,
    crd_revision: u64,
) -> CustomKind {
    let names = crd.at("status.acceptedNames");
    let subresources: &[Subresource] = match (version.has("subresources.status"), version.has("subresources.scale")) {
        (true, true) => &[Subresource::Status, Subresource::Scale],
        (true, false) => &[Subresource::Status],
        (false, true) => &[Subresource::Scale],
        (false, false) => &[],
    };

    let interned_names = |field: &str| intern_all(names.list(field).iter().filter_map(Value::as_str));
    let info = KindInfo {
        group: intern(crd.text("spec.group")),
        version: intern(version.text("name")),
        kind: intern(names.text("kind")),
        plural: intern(names.text("plural")),
        singular: intern(names.text("singular")),
        short_names: interned_names("shortNames"),
        categories: interned_names("categories"),
        namespaced: crd.text("spec.scope") == "Namespaced",
        subresources,
        counts_generations: true,
    };

    let selectable: Vec<(&'static str, Option<Template>)> = version
        .list("selectableFields")
        .iter()
        .map(|field| field.text("jsonPath"))
        .map(|path| (intern(path.trim_start_matches('.')), Template::parse_path(path).ok()))
        .collect();

    let scale_path = |field: &str| version.at("subresources.scale").text(field).trim_start_matches('.').to_owned();
    let scale_paths = ScalePaths {
        spec_replicas: scale_path("specReplicasPath"),
        status_replicas: scale_path("statusReplicasPath"),
        selector: scale_path("labelSelectorPath"),
    };

    CustomKind {
        info,
        schema: schema.clone(),
        columns: PrinterColumn::for_version(version),
        selectable_names: selectable.iter().map(|(name, _)| *name).collect(),
        selectable,
        scale_paths,
        defined_versions: crd.list("spec.versions").iter().map(|version| version.text("name").to_owned()).collect(),
        conversion_webhook: (crd.text("spec.conversion.strategy") == "Webhook")
            .then(|| crd.at("spec.conversion.webhook").clone()),
        deprecation_warning: version.flag("deprecated").then(|| deprecation_warning(crd, version)),
        list_kind: match names.text("listKind") {
            "" => format!("{}List", names.text("kind")),
            explicit => explicit.to_owned(),
        },
        storage,
        crd_revision,
    }
}

/// The version's `deprecationWarning`, or a default that recommends the highest-priority non-deprecated version if it
/// ranks above this one.
fn deprecation_warning(crd: &Value, version: &Value) -> String {
    if let Some(explicit) = version.at("deprecationWarning").as_str() {
        return explicit.to_owned();
    }

    let group = crd.text("spec.group");
    let kind = crd.text("status.acceptedNames.kind");
    let name = version.text("name");

    let current =
        crd.list("spec.versions").iter().filter(|candidate| candidate.flag("served") && !candidate.flag("deprecated"));
    let best = current.map(|candidate| candidate.text("name")).min_by_key(|name| Priority::from_version(name));
    let better = best.filter(|best| Priority::from_version(best) < Priority::from_version(name));
    let advice = better.map(|better| format!("; use {group}/{better} {kind}")).unwrap_or_default();

    format!("{group}/{name} {kind} is deprecated{advice}")
}
