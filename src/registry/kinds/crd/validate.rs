//! CRD validation, except for the schemas.

use super::{is_established, schema};
use crate::crd::{Structural, Type};
use crate::kinds::admission;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceConversion, CustomResourceDefinition, CustomResourceDefinitionNames, CustomResourceDefinitionVersion,
    SelectableField,
};
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use serde_json::json;
use std::collections::HashSet;

const APPROVAL_ANNOTATION: &str = "api-approved.kubernetes.io";
const COLUMN_FORMATS: &[&str] = &["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
const MAX_SELECTABLE_FIELDS: usize = 8;

pub fn validate_crd(object: &CustomResourceDefinition) -> Vec<Cause> {
    let spec = &object.spec;
    let mut causes = Vec::new();
    let name = object.metadata.name.as_deref().unwrap_or("");
    if name != format!("{}.{}", spec.names.plural, spec.group) {
        causes.push(Cause::invalid("metadata.name", name, "must be spec.names.plural+\".\"+spec.group"));
    }
    if spec.group.is_empty() {
        causes.push(Cause::required("spec.group", ""));
    } else {
        causes.extend(invalid_each("spec.group", &spec.group, format::dns_subdomain(&spec.group)));
        if !spec.group.contains('.') {
            causes.push(Cause::invalid("spec.group", spec.group.as_str(), "should be a domain with at least one dot"));
        }
    }
    causes.extend(validate_approval(object));
    match spec.scope.as_str() {
        "" => causes.push(Cause::required("spec.scope", "")),
        "Cluster" | "Namespaced" => {}
        other => causes.push(Cause::not_supported("spec.scope", other, &["Cluster", "Namespaced"])),
    }
    if spec.preserve_unknown_fields == Some(true) {
        let detail = "must be false in order to use defaults in the schema";
        causes.push(Cause::invalid("spec.preserveUnknownFields", true, detail));
    }
    let mut seen = HashSet::new();
    for (at, version) in spec.versions.iter().enumerate() {
        let path = format!("spec.versions[{at}]");
        seen.insert(version.name.as_str());
        causes.extend(self::validate_version(version, &path));
    }
    if seen.len() < spec.versions.len() {
        let names: Vec<&str> = spec.versions.iter().map(|version| version.name.as_str()).collect();
        causes.push(Cause::invalid("spec.versions", names, "must contain unique version names"));
    }
    if spec.versions.iter().filter(|version| version.storage).count() != 1 {
        let names: Vec<&str> = spec.versions.iter().map(|version| version.name.as_str()).collect();
        causes.push(Cause::invalid("spec.versions", names, "must have exactly one version marked as storage version"));
    }
    causes.extend(validate_names(&spec.names));
    causes.extend(spec.conversion.as_ref().map(validate_conversion).unwrap_or_default());
    let stored = object.status.iter().flat_map(|status| status.stored_versions.iter().flatten());
    // Otherwise the version could be removed while objects are still stored in it.
    if let Some(storage) = spec.versions.iter().find(|version| version.storage)
        && stored.clone().next().is_some()
        && !stored.clone().any(|name| *name == storage.name)
    {
        let (listed, detail) =
            (stored.clone().cloned().collect::<Vec<_>>(), format!("must have the storage version {}", storage.name));
        causes.push(Cause::invalid("status.storedVersions", listed, detail));
    }
    for (at, version) in stored.enumerate().filter(|(_, version)| !seen.contains(version.as_str())) {
        let detail = format!(
            "missing from spec.versions; {version} was previously a storage version, and must remain in spec.versions until a storage migration ensures no data remains persisted in {version} and removes {version} from status.storedVersions"
        );
        causes.push(Cause::invalid(format!("status.storedVersions[{at}]"), version.as_str(), detail));
    }
    causes
}

fn validate_version(version: &CustomResourceDefinitionVersion, path: &str) -> Vec<Cause> {
    let mut causes = invalid_each(&format!("{path}.name"), &version.name, format::dns_1035_label(&version.name));
    let schema_path = format!("{path}.schema.openAPIV3Schema");
    let schema = json!(version.schema.as_ref().and_then(|schema| schema.open_api_v3_schema.as_ref()));
    if schema.is_null() {
        causes.push(Cause::required(schema_path, "schemas are required"));
    } else {
        let has_status = version.subresources.as_ref().is_some_and(|subresources| subresources.status.is_some());
        causes.extend(schema::validate_root(&schema, &schema_path, has_status));
    }
    if let Some(warning) = version.deprecation_warning.as_deref().filter(|_| version.deprecated != Some(true)) {
        let detail = "can only be set for deprecated versions";
        causes.push(Cause::invalid(format!("{path}.deprecationWarning"), warning, detail));
    }
    for (at, column) in version.additional_printer_columns.iter().flatten().enumerate() {
        let path = format!("{path}.additionalPrinterColumns[{at}]");
        if column.name.is_empty() {
            causes.push(Cause::required(format!("{path}.name"), ""));
        }
        match column.type_.as_str() {
            "" => causes
                .push(Cause::required(format!("{path}.type"), "must be one of boolean,date,integer,number,string")),
            "boolean" | "date" | "integer" | "number" | "string" => {}
            other => {
                let detail = "must be one of boolean,date,integer,number,string";
                causes.push(Cause::invalid(format!("{path}.type"), other, detail));
            }
        }
        if let Some(format) =
            column.format.as_deref().filter(|format| !format.is_empty() && !COLUMN_FORMATS.contains(format))
        {
            let detail = format!("must be one of {}", COLUMN_FORMATS.join(","));
            causes.push(Cause::invalid(format!("{path}.format"), format, detail));
        }
        causes.extend(validate_json_path(&column.json_path, &format!("{path}.jsonPath")));
    }
    if let Some(fields) = &version.selectable_fields {
        causes.extend(validate_selectable_fields(
            fields,
            &Structural::for_resource(Some(&schema)),
            &format!("{path}.selectableFields"),
        ));
    }
    if let Some(scale) = version.subresources.as_ref().and_then(|subresources| subresources.scale.as_ref()) {
        let path = format!("{path}.subresources.scale");
        for (field, value, root) in [
            ("specReplicasPath", &scale.spec_replicas_path, ".spec"),
            ("statusReplicasPath", &scale.status_replicas_path, ".status"),
        ] {
            let path = format!("{path}.{field}");
            if value.is_empty() {
                causes.push(Cause::required(path, ""));
            } else if !value.starts_with(root) || value.contains('[') {
                let detail = format!("should be a json path under {root}");
                causes.push(Cause::invalid(path, value.as_str(), detail));
            }
        }
        let selector = scale.label_selector_path.as_deref().unwrap_or("");
        if !selector.is_empty() && !selector.starts_with(".spec.") && !selector.starts_with(".status.") {
            let detail = "should be a json path under either .spec or .status";
            causes.push(Cause::invalid(format!("{path}.labelSelectorPath"), selector, detail));
        }
    }
    causes
}

/// Checks only the leading dot: an unparsable path leaves its column empty, and the kind is still served.
fn validate_json_path(path: &str, field: &str) -> Option<Cause> {
    match path {
        "" => Some(Cause::required(field, "")),
        _ if path.starts_with('.') => None,
        _ => Some(Cause::invalid(field, path, "must be a simple json path starting with .")),
    }
}

fn validate_selectable_fields(fields: &[SelectableField], schema: &Structural, path: &str) -> Vec<Cause> {
    let (mut causes, mut seen) = (Vec::new(), HashSet::new());
    for (at, field) in fields.iter().enumerate() {
        let (field_path, at) = (field.json_path.as_str(), format!("{path}[{at}].jsonPath"));
        let invalid = |detail: &str| Some(Cause::invalid(&at, field_path, detail));
        causes.extend(validate_json_path(field_path, &at).or_else(|| {
            match schema.at_path(field_path).map(|found| found.kind) {
                _ if !seen.insert(field_path) => Some(Cause::duplicate(&at, field_path)),
                _ if field_path.starts_with(".metadata.") => invalid("must not point to fields in metadata"),
                None => invalid("is an invalid path: does not refer to a valid field"),
                Some(Type::String | Type::Boolean | Type::Integer) => None,
                Some(_) => invalid("must point to a field of type string, boolean or integer"),
            }
        }));
    }
    if seen.len() > MAX_SELECTABLE_FIELDS {
        causes.push(Cause::too_many(path, seen.len(), MAX_SELECTABLE_FIELDS));
    }
    causes
}

/// CRDs in the Kubernetes project's groups must be annotated as approved or as unapproved.
fn validate_approval(object: &CustomResourceDefinition) -> Option<Cause> {
    let group = format!(".{}", object.spec.group);
    if !group.ends_with(".k8s.io") && !group.ends_with(".kubernetes.io") {
        return None;
    }
    let field = format!("metadata.annotations[{APPROVAL_ANNOTATION}]");
    let detail = format!("protected groups must have approval annotation {APPROVAL_ANNOTATION:?}");
    match object.metadata.annotations.as_ref().and_then(|all| all.get(APPROVAL_ANNOTATION)) {
        None => Some(Cause::required(field, &detail)),
        Some(value) if value.starts_with("unapproved") || value.contains("://") => None,
        Some(value) => {
            let detail = format!("{detail} with either a URL or a reason starting with \"unapproved\"");
            Some(Cause::invalid(field, value.as_str(), detail))
        }
    }
}

fn validate_names(names: &CustomResourceDefinitionNames) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut label = |field: &str, value: &str, required: bool| {
        let path = format!("spec.names.{field}");
        if value.is_empty() {
            causes.extend(required.then(|| Cause::required(path, "")));
        } else {
            causes.extend(invalid_each(&path, value, format::dns_1035_label(&value.to_lowercase())));
        }
    };
    label("plural", &names.plural, true);
    label("singular", names.singular.as_deref().unwrap_or(""), false);
    label("kind", &names.kind, true);
    label("listKind", names.list_kind.as_deref().unwrap_or(""), true);
    for (field, all) in [("shortNames", &names.short_names), ("categories", &names.categories)] {
        for (at, name) in all.iter().flatten().enumerate() {
            label(&format!("{field}[{at}]"), name, true);
        }
    }
    if !names.kind.is_empty() && names.list_kind.as_deref() == Some(&names.kind) {
        causes.push(Cause::invalid(
            "spec.names.listKind",
            names.kind.as_str(),
            "kind and listKind may not be the same",
        ));
    }
    causes
}

fn validate_conversion(conversion: &CustomResourceConversion) -> Vec<Cause> {
    let webhook = conversion.webhook.as_ref();
    match conversion.strategy.as_str() {
        "None" if webhook.is_some() => {
            vec![Cause::forbidden("spec.conversion.webhook", "should not be set when strategy is not set to Webhook")]
        }
        "None" => Vec::new(),
        "Webhook" => {
            let client = webhook.and_then(|webhook| webhook.client_config.as_ref());
            let Some(client) = client else {
                return vec![Cause::required(
                    "spec.conversion.webhook.clientConfig",
                    "required when strategy is set to Webhook",
                )];
            };
            // Both groups define the same type.
            let client = serde_json::from_value(json!(client)).unwrap_or_default();
            let mut causes = admission::validate_client_config(&client, "spec.conversion.webhook.clientConfig");
            let is_supported = |version: &String| matches!(version.as_str(), "v1" | "v1beta1");
            if webhook.is_some_and(|webhook| !webhook.conversion_review_versions.iter().any(is_supported)) {
                let detail = "must include at least one of v1, v1beta1";
                let versions = webhook.map(|webhook| webhook.conversion_review_versions.clone()).unwrap_or_default();
                causes.push(Cause::invalid("spec.conversion.webhook.conversionReviewVersions", versions, detail));
            }
            causes
        }
        other => vec![Cause::not_supported("spec.conversion.strategy", other, &["None", "Webhook"])],
    }
}

/// Validates an update: the fields that determine where objects are stored are immutable.
pub fn validate_update(new: &CustomResourceDefinition, old: &CustomResourceDefinition) -> Vec<Cause> {
    let mut causes = immutable("spec.group", &new.spec.group, &old.spec.group);
    if is_established(old) {
        causes.extend(immutable("spec.scope", &new.spec.scope, &old.spec.scope));
        causes.extend(immutable("spec.names.kind", &new.spec.names.kind, &old.spec.names.kind));
        causes.extend(immutable("spec.names.plural", &new.spec.names.plural, &old.spec.names.plural));
    }
    causes
}
