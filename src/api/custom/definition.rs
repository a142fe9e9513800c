//! From a CustomResourceDefinition to the kinds that it adds.

use super::column::PrinterColumn;
use super::{CustomKind, Structural};
use crate::jsonpath::Template;
use crate::kind::{KindInfo, Strategy, Subresource, kept, kept_all};
use crate::meta;
use crate::value::At;
use crate::version::Priority;
use serde_json::Value;
use std::sync::Arc;

/// The group of the definitions.
pub const GROUP: &str = "apiextensions.k8s.io";
/// The store's name for them.
pub const DEFINITIONS: &str = "apiextensions.k8s.io/customresourcedefinitions";

/// The index that finds the definition of a kind: its values are `GROUP/KIND`.
pub const DEFINES: &str = "defines";

/// The kinds that a definition adds, one for each served version, once its names are accepted. `revision` is that of the definition.
pub fn kinds_of(definition: &Value, revision: u64) -> Vec<Arc<dyn Strategy>> {
    if !meta::condition_is_true(definition, "Established") {
        return Vec::new();
    }
    let versions = definition.list("spec.versions");
    let storage = versions.iter().find(|version| version.flag("storage"));
    let Some(storage) = storage.map(|version| Arc::new(kind(definition, version, None, revision))) else {
        return Vec::new();
    };
    let served = versions.iter().filter(|version| version.flag("served"));
    served
        .map(|version| -> Arc<dyn Strategy> {
            if version.flag("storage") {
                storage.clone()
            } else {
                Arc::new(kind(definition, version, Some(storage.clone()), revision))
            }
        })
        .collect()
}

fn kind(definition: &Value, version: &Value, storage: Option<Arc<CustomKind>>, since: u64) -> CustomKind {
    let names = definition.at("status.acceptedNames");
    let subresources: &[Subresource] = match (version.has("subresources.status"), version.has("subresources.scale")) {
        (true, true) => &[Subresource::Status, Subresource::Scale],
        (true, false) => &[Subresource::Status],
        (false, true) => &[Subresource::Scale],
        (false, false) => &[],
    };
    let words = |field: &str| kept_all(names.list(field).iter().filter_map(Value::as_str));
    let info = KindInfo {
        group: kept(definition.text("spec.group")),
        version: kept(version.text("name")),
        kind: kept(names.text("kind")),
        plural: kept(names.text("plural")),
        singular: kept(names.text("singular")),
        short_names: words("shortNames"),
        categories: words("categories"),
        namespaced: definition.text("spec.scope") == "Namespaced",
        subresources,
        counts_generations: true,
    };
    let selectable: Vec<(&'static str, Option<Template>)> = version
        .list("selectableFields")
        .iter()
        .map(|field| field.text("jsonPath"))
        .map(|path| (kept(path.trim_start_matches('.')), Template::parse_path(path).ok()))
        .collect();
    let scale = ["specReplicasPath", "statusReplicasPath", "labelSelectorPath"]
        .map(|field| version.at("subresources.scale").text(field).trim_start_matches('.').to_owned());
    CustomKind {
        info,
        schema: Structural::of_objects(
            version.map("schema.openAPIV3Schema").map(|_| version.at("schema.openAPIV3Schema")),
        ),
        names: Structural::of_names(version.at("schema.openAPIV3Schema")),
        columns: PrinterColumn::all(version),
        selectable_names: selectable.iter().map(|(name, _)| *name).collect(),
        selectable,
        scale,
        converter: (definition.text("spec.conversion.strategy") == "Webhook")
            .then(|| definition.at("spec.conversion.webhook").clone()),
        deprecation: version.flag("deprecated").then(|| deprecation(definition, version)),
        list_kind: match names.text("listKind") {
            "" => format!("{}List", names.text("kind")),
            own => own.to_owned(),
        },
        storage,
        since,
    }
}

/// The version's own words, or ones that name the best of the versions that stay, if that is a better one.
fn deprecation(definition: &Value, version: &Value) -> String {
    if let Some(own) = version.at("deprecationWarning").as_str() {
        return own.to_owned();
    }
    let (group, kind) = (definition.text("spec.group"), definition.text("status.acceptedNames.kind"));
    let name = version.text("name");
    let staying = definition.list("spec.versions").iter().filter(|one| one.flag("served") && !one.flag("deprecated"));
    let best = staying.map(|one| one.text("name")).min_by_key(|name| Priority::of(name));
    let better = best.filter(|best| Priority::of(best) < Priority::of(name));
    let advice = better.map(|better| format!("; use {group}/{better} {kind}")).unwrap_or_default();
    format!("{group}/{name} {kind} is deprecated{advice}")
}
