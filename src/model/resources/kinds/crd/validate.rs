//! CRD validation, except for the schemas.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/validation/validation.go`.

use super::field_path::{self, Notation};
use super::{is_established, schema};
use crate::kinds::admission;
use k8s_openapi::ByteString;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceConversion, CustomResourceDefinition, CustomResourceDefinitionNames, CustomResourceDefinitionVersion,
    CustomResourceSubresourceScale, SelectableField, WebhookConversion,
};
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};
use std::collections::HashSet;
use x509_parser::pem::Pem;

const APPROVAL_ANNOTATION: &str = "api-approved.kubernetes.io";
const CLIENT_CONFIG_PATH: &str = "spec.conversion.webhook.clientConfig";
const REVIEW_VERSIONS_PATH: &str = "spec.conversion.webhook.conversionReviewVersions";
const COLUMN_FORMATS: &[&str] = &["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
const MAX_SELECTABLE_FIELDS: usize = 8;
const MAX_WARNING_BYTES: usize = 256;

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
        let detail =
            "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        causes.push(Cause::invalid("spec.preserveUnknownFields", true, detail));

        if let Some(conversion) = spec.conversion.as_ref().filter(|conversion| conversion.strategy != "None") {
            let detail = "must be None if spec.preserveUnknownFields is true";
            causes.push(Cause::invalid("spec.conversion.strategy", conversion.strategy.as_str(), detail));
        }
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

    causes.extend(require_names(&spec.names));
    causes.extend(validate_names(&spec.names, "spec.names"));
    if let Some(accepted) = object.status.as_ref().and_then(|status| status.accepted_names.as_ref()) {
        causes.extend(validate_names(accepted, "status.acceptedNames"));
    }

    causes.extend(spec.conversion.as_ref().map(validate_conversion).unwrap_or_default());
    causes.extend(validate_stored_versions(object));

    causes
}

/// A version must not be removed while objects may be stored in it.
fn validate_stored_versions(crd: &CustomResourceDefinition) -> Vec<Cause> {
    let path = "status.storedVersions";
    let stored = crd.status.as_ref().and_then(|status| status.stored_versions.as_deref()).unwrap_or_default();
    if stored.is_empty() {
        return vec![Cause::invalid(path, Value::Null, "must have at least one stored version")];
    }

    let mut causes = Vec::new();
    let mut unmatched: HashSet<&String> = stored.iter().collect();
    for version in &crd.spec.versions {
        if !unmatched.remove(&version.name) && version.storage {
            causes.push(Cause::invalid(
                path,
                version.name.as_str(),
                format!("must have the storage version {}", version.name),
            ));
        }
    }

    for (index, version) in stored.iter().enumerate().filter(|(_, version)| unmatched.contains(version)) {
        let detail = format!(
            "missing from spec.versions; {version} was previously a storage version, and must remain in spec.versions until a storage migration ensures no data remains persisted in {version} and removes {version} from status.storedVersions"
        );
        causes.push(Cause::invalid(format!("{path}[{index}]"), version.as_str(), detail));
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

    if let Some(warning) = &version.deprecation_warning
        && let Some(detail) = deprecation_warning_error(warning, version)
    {
        causes.push(Cause::invalid(format!("{path}.deprecationWarning"), warning.as_str(), detail));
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
        causes.extend(validate_selectable_fields(fields, &schema, &format!("{path}.selectableFields")));
    }
    if let Some(scale) = version.subresources.as_ref().and_then(|subresources| subresources.scale.as_ref()) {
        causes.extend(validate_scale(scale, &format!("{path}.subresources.scale")));
    }

    causes
}

/// The warning becomes a response header.
fn deprecation_warning_error(warning: &str, version: &CustomResourceDefinitionVersion) -> Option<&'static str> {
    let is_printable = |c: char| c == ' ' || !c.is_control() && !c.is_whitespace();

    if version.deprecated != Some(true) {
        Some("can only be set for deprecated versions")
    } else if warning.is_empty() {
        Some("must not be an empty string")
    } else if warning.len() > MAX_WARNING_BYTES {
        Some("must be <= 256 characters long")
    } else {
        (!warning.chars().all(is_printable)).then_some("must only contain printable UTF-8 characters")
    }
}

fn validate_scale(scale: &CustomResourceSubresourceScale, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (name, json_path, parent) in [
        ("specReplicasPath", &scale.spec_replicas_path, ".spec"),
        ("statusReplicasPath", &scale.status_replicas_path, ".status"),
    ] {
        let field = format!("{path}.{name}");
        if json_path.is_empty() {
            causes.push(Cause::required(field, ""));
        } else if !json_path.starts_with(&format!("{parent}.")) {
            causes.push(Cause::invalid(field, json_path.as_str(), format!("should be a json path under {parent}")));
        }
    }

    let selector = scale.label_selector_path.as_deref().unwrap_or("");
    if !selector.is_empty() && !selector.starts_with(".spec.") && !selector.starts_with(".status.") {
        let detail = "should be a json path under either .spec or .status";
        causes.push(Cause::invalid(format!("{path}.labelSelectorPath"), selector, detail));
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

fn validate_selectable_fields(fields: &[SelectableField], schema: &Value, path: &str) -> Vec<Cause> {
    if schema.is_null() {
        return vec![Cause::invalid(path, "", "may only be set together with a schema")];
    }

    let mut causes = Vec::new();
    let mut seen = HashSet::new();
    for (index, selectable) in fields.iter().enumerate() {
        let json_path = selectable.json_path.as_str();
        let field = format!("{path}[{index}].jsonPath");
        let invalid = |detail: &str| Some(Cause::invalid(&field, json_path, detail));

        causes.extend(validate_json_path(json_path, &field).or_else(|| {
            match field_path::resolve(schema, json_path, Notation::Dots).map(|property| property.text("type")) {
                None => invalid("is an invalid path: does not refer to a valid field"),
                _ if !seen.insert(json_path) => Some(Cause::duplicate(&field, json_path)),
                _ if json_path.starts_with(".metadata.") => invalid("must not point to fields in metadata"),
                Some("string" | "boolean" | "integer") => None,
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
        Some(value) if value.starts_with("unapproved") => None,
        Some(value) if value.contains("://") && url::Url::parse(value).is_ok_and(|url| url.has_host()) => None,
        Some(value) => {
            let detail = format!("{detail} with either a URL or a reason starting with \"unapproved\"");
            Some(Cause::invalid(field, value.as_str(), detail))
        }
    }
}

fn require_names(names: &CustomResourceDefinitionNames) -> Vec<Cause> {
    let required = [
        ("plural", names.plural.as_str()),
        ("singular", names.singular.as_deref().unwrap_or("")),
        ("kind", names.kind.as_str()),
        ("listKind", names.list_kind.as_deref().unwrap_or("")),
    ];

    let missing = required.into_iter().filter(|(_, name)| name.is_empty());
    missing.map(|(field, _)| Cause::required(format!("spec.names.{field}"), "")).collect()
}

fn validate_names(names: &CustomResourceDefinitionNames, path: &str) -> Vec<Cause> {
    let list_kind = names.list_kind.as_deref().unwrap_or("");
    let mut causes = Vec::new();

    // Only kinds may have capitals.
    for (field, label) in [
        ("plural", names.plural.clone()),
        ("singular", names.singular.clone().unwrap_or_default()),
        ("kind", names.kind.to_lowercase()),
        ("listKind", list_kind.to_lowercase()),
    ] {
        if !label.is_empty() {
            causes.extend(invalid_each(&format!("{path}.{field}"), &label, format::dns_1035_label(&label)));
        }
    }

    for (field, labels) in [("shortNames", &names.short_names), ("categories", &names.categories)] {
        for (index, label) in labels.iter().flatten().enumerate() {
            causes.extend(invalid_each(&format!("{path}.{field}[{index}]"), label, format::dns_1035_label(label)));
        }
    }

    if !list_kind.is_empty() && list_kind == names.kind {
        causes.push(Cause::invalid(format!("{path}.listKind"), list_kind, "kind and listKind may not be the same"));
    }
    causes
}

fn validate_conversion(conversion: &CustomResourceConversion) -> Vec<Cause> {
    let webhook = conversion.webhook.clone().unwrap_or_default();
    let mut causes = match conversion.strategy.as_str() {
        "Webhook" => return validate_webhook(&webhook),
        "None" => Vec::new(),
        "" => vec![Cause::required("spec.conversion.strategy", "")],
        other => vec![Cause::not_supported("spec.conversion.strategy", other, &["None", "Webhook"])],
    };

    let detail = "should not be set when strategy is not set to Webhook";
    if webhook.client_config.is_some() {
        causes.push(Cause::forbidden(CLIENT_CONFIG_PATH, detail));
    }
    if !webhook.conversion_review_versions.is_empty() {
        causes.push(Cause::forbidden(REVIEW_VERSIONS_PATH, detail));
    }
    causes
}

fn validate_webhook(webhook: &WebhookConversion) -> Vec<Cause> {
    let mut causes = match &webhook.client_config {
        None => vec![Cause::required(CLIENT_CONFIG_PATH, "required when strategy is set to Webhook")],
        Some(client) => {
            // Both groups define the same type.
            let client = serde_json::from_value(json!(client)).unwrap_or_default();
            admission::validate_client_config(&client, CLIENT_CONFIG_PATH)
        }
    };

    let versions = &webhook.conversion_review_versions;
    let mut seen = HashSet::new();
    for (index, version) in versions.iter().enumerate() {
        let errors =
            if seen.insert(version) { format::dns_1035_label(version) } else { vec!["duplicate version".to_owned()] };
        causes.extend(invalid_each(&format!("{REVIEW_VERSIONS_PATH}[{index}]"), version, errors));
    }

    if !versions.iter().any(|version| matches!(version.as_str(), "v1" | "v1beta1")) {
        causes.push(Cause::invalid(REVIEW_VERSIONS_PATH, versions.clone(), "must include at least one of v1, v1beta1"));
    }
    causes
}

/// Validates an update. The fields that determine where objects are stored are immutable.
pub fn validate_update(new: &CustomResourceDefinition, old: &CustomResourceDefinition) -> Vec<Cause> {
    let mut causes = immutable("spec.group", &new.spec.group, &old.spec.group);
    causes.extend(immutable("spec.names.plural", &new.spec.names.plural, &old.spec.names.plural));
    if is_established(old) {
        causes.extend(immutable("spec.scope", &new.spec.scope, &old.spec.scope));
        causes.extend(immutable("spec.names.kind", &new.spec.names.kind, &old.spec.names.kind));
        causes.extend(validate_ca_bundle_update(new, old));
    }
    causes
}

/// An invalid bundle would make the stored objects unreadable. A placeholder that awaits injection may stay or change.
fn validate_ca_bundle_update(new: &CustomResourceDefinition, old: &CustomResourceDefinition) -> Option<Cause> {
    let bundle = conversion_ca_bundle(new);
    if is_valid_ca_bundle(bundle) || !is_valid_ca_bundle(conversion_ca_bundle(old)) {
        return None;
    }

    let detail = "unable to load root certificates: must contain a PEM-encoded certificate";
    Some(Cause::invalid(format!("{CLIENT_CONFIG_PATH}.caBundle"), json!(ByteString(bundle.to_vec())), detail))
}

fn conversion_ca_bundle(crd: &CustomResourceDefinition) -> &[u8] {
    let webhook = crd.spec.conversion.as_ref().and_then(|conversion| conversion.webhook.as_ref());
    let bundle = webhook.and_then(|webhook| webhook.client_config.as_ref()?.ca_bundle.as_ref());

    bundle.map_or(&[], |bundle| &bundle.0)
}

/// An empty bundle selects the system's CAs. Otherwise one certificate is enough, and other blocks are ignored.
///
/// The webhook client's parser is more lenient than Go's: it accepts unpadded base64, and lines that end in CR alone.
/// Using it here would admit bundles that Kubernetes rejects.
fn is_valid_ca_bundle(bundle: &[u8]) -> bool {
    let is_certificate = |block: Pem| block.label == "CERTIFICATE" && block.parse_x509().is_ok();

    bundle.is_empty() || Pem::iter_from_buffer(&strip_base64_blanks(bundle)).flatten().any(is_certificate)
}

/// Go and the webhook client ignore spaces and tabs between a block's boundaries, but [`Pem`] rejects them.
fn strip_base64_blanks(bundle: &[u8]) -> Vec<u8> {
    let mut stripped = Vec::with_capacity(bundle.len());

    for line in bundle.split_inclusive(|byte| *byte == b'\n') {
        let is_boundary = line.starts_with(b"-----");
        stripped.extend(line.iter().copied().filter(|byte| is_boundary || !matches!(*byte, b' ' | b'\t')));
    }

    stripped
}
