//! Validation of `metadata` (ObjectMeta), common to all kinds.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/api/validation/objectmeta.go`.

use crate::kind::KindInfo;
use crate::registry;
use raftsman_apimachinery::bounds::truncated;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::HashSet;

const MAX_ANNOTATIONS_BYTES: usize = 256 * 1024;
const IMMUTABLE_PATHS: [&str; 6] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "metadata.creationTimestamp",
    "metadata.deletionTimestamp",
    "metadata.deletionGracePeriodSeconds",
];

fn name_validator(info: &KindInfo) -> fn(&str) -> Vec<String> {
    match (info.group, info.plural) {
        ("", "namespaces" | "services") => format::dns_label,
        // An Event is named after its object, which may be a role such as `system:node`.
        ("", "events") | ("policy", "poddisruptionbudgets") => format::path_segment,
        ("rbac.authorization.k8s.io" | "apiregistration.k8s.io" | "certificates.k8s.io", _) => format::path_segment,
        ("networking.k8s.io", "ipaddresses") => format::ip,
        _ => format::dns_subdomain,
    }
}

/// Validates the name, namespace, labels, annotations, owner references and finalizers of a new or updated object.
pub fn validate(object: &Value, info: &KindInfo) -> Vec<Cause> {
    let mut causes = Vec::new();

    let check = name_validator(info);
    let name = object.text("metadata.name");
    let prefix = object.text("metadata.generateName");
    if !prefix.is_empty() {
        causes.extend(invalid_each("metadata.generateName", prefix, check(&as_name(prefix))));
    }
    if name.is_empty() {
        if prefix.is_empty() {
            causes.push(Cause::required("metadata.name", "name or generateName is required"));
        }
    } else {
        causes.extend(invalid_each("metadata.name", name, check(name)));
    }

    let namespace = object.text("metadata.namespace");
    if info.namespaced {
        if namespace.is_empty() {
            causes.push(Cause::required("metadata.namespace", ""));
        } else {
            causes.extend(invalid_each("metadata.namespace", namespace, format::dns_label(namespace)));
        }
    } else if !namespace.is_empty() {
        causes.push(Cause::forbidden("metadata.namespace", "not allowed on this type"));
    }

    causes.extend(validate_content(object.at("metadata"), "metadata"));
    if requires_finalizer_prefix(info) {
        let finalizers = object.list("metadata.finalizers").iter().filter_map(Value::as_str);
        causes.extend(finalizers.filter_map(|name| missing_finalizer_prefix(name, "metadata.finalizers")));
    }

    causes
}

/// Unlike a name, a prefix may end in `-`. Upstream replaces that and the character before it.
fn as_name(prefix: &str) -> String {
    match prefix.strip_suffix('-').and_then(|stem| stem.get(..stem.len().checked_sub(1)?)) {
        Some(stem) => format!("{stem}a"),
        None => prefix.to_owned(),
    }
}

/// Validates the metadata of a resource that is embedded in a custom resource. All its fields are optional.
pub fn validate_embedded(metadata: &Value, path: &str) -> Vec<Cause> {
    let mut causes = validate_content(metadata, path);
    let mut check = |field: &str, rule: fn(&str) -> Vec<String>| {
        let text = metadata.text(field);
        if !text.is_empty() {
            causes.extend(invalid_each(&format!("{path}.{field}"), text, rule(text)));
        }
    };

    check("name", format::path_segment);
    check("generateName", |prefix| format::path_segment(&format!("{prefix}a")));
    check("namespace", format::dns_label);

    if let Some(generation) = metadata.int("generation").filter(|generation| *generation < 0) {
        causes.push(Cause::invalid(format!("{path}.generation"), generation, "must be greater than or equal to 0"));
    }
    causes
}

/// The rules that are the same for every kind.
fn validate_content(metadata: &Value, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if let Some(labels) = metadata.get("labels") {
        causes.extend(validate_labels(labels, &format!("{path}.labels")));
    }
    if let Some(annotations) = metadata.get("annotations") {
        causes.extend(validate_annotations(annotations, &format!("{path}.annotations")));
    }
    if let Some(Value::Array(owners)) = metadata.get("ownerReferences") {
        causes.extend(validate_owner_references(owners, &format!("{path}.ownerReferences")));
    }
    if let Some(Value::Array(finalizers)) = metadata.get("finalizers") {
        causes.extend(validate_finalizers(finalizers, &format!("{path}.finalizers")));
    }

    causes
}

fn validate_finalizers(finalizers: &[Value], path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for name in finalizers.iter().filter_map(Value::as_str) {
        causes.extend(invalid_each(path, name, format::qualified_name(name)));
    }

    let contains = |name: &str| finalizers.iter().any(|finalizer| finalizer.as_str() == Some(name));
    if contains("orphan") && contains("foregroundDeletion") {
        causes.push(Cause::invalid(path, "orphan", "may not be set together with foregroundDeletion"));
    }
    causes
}

/// Many operators use finalizers like `finalizer.example.org`. Upstream rejects those only in some built-in groups.
fn requires_finalizer_prefix(info: &KindInfo) -> bool {
    let is_exempt = matches!(
        info.group,
        "admissionregistration.k8s.io"
            | "apiextensions.k8s.io"
            | "apiregistration.k8s.io"
            | "coordination.k8s.io"
            | "node.k8s.io"
            | "policy"
    );
    let is_core_event = matches!((info.group, info.plural), ("", "events"));

    !is_exempt && !is_core_event && registry::by_resource(info.group, info.version, info.plural).is_some()
}

pub fn validate_labels(labels: &Value, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (key, value) in labels.as_object().into_iter().flatten() {
        let value = value.as_str().unwrap_or("");
        causes.extend(invalid_each(path, key, format::qualified_name(key)));
        causes.extend(invalid_each(path, value, format::label_value(value)));
    }
    causes
}

pub fn validate_annotations(annotations: &Value, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut size = 0;
    for (key, value) in annotations.as_object().into_iter().flatten() {
        // Keys are compared in lower case: upstream allows capitals in the prefix.
        causes.extend(invalid_each(path, key, format::qualified_name(&key.to_lowercase())));
        size += key.len() + value.as_str().map_or(0, str::len);
    }
    if size > MAX_ANNOTATIONS_BYTES {
        causes.push(Cause::too_long(path, MAX_ANNOTATIONS_BYTES));
    }
    causes
}

fn validate_owner_references(owners: &[Value], path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for owner in owners {
        let api_version = owner.text("apiVersion");
        let version = api_version.split_once('/').map_or(api_version, |(_, version)| version);
        if version.is_empty() || version.contains('/') {
            causes.push(Cause::invalid(format!("{path}.apiVersion"), api_version, "version must not be empty"));
        }

        for field in ["kind", "name", "uid"].into_iter().filter(|field| owner.text(field).is_empty()) {
            causes.push(Cause::invalid(format!("{path}.{field}"), "", "must not be empty"));
        }

        if api_version == "v1" && owner.text("kind") == "Event" {
            causes.push(Cause::invalid(path, owner.text("name"), "/v1, Kind=Event is disallowed from being an owner"));
        }
    }

    let describe = |owner: &Value| format!("{}/{}", truncated(owner.text("kind")), truncated(owner.text("name")));
    let mut controllers = owners.iter().filter(|owner| owner.flag("controller")).map(describe);
    let Some(first) = controllers.next() else { return causes };
    for other in controllers {
        let detail = format!(
            "Only one reference can have Controller set to true. Found \"true\" in references for {first} and {other}"
        );
        causes.push(Cause::invalid(path, other, detail));
    }
    causes
}

pub fn validate_finalizer(name: &str, path: &str) -> Vec<Cause> {
    let mut causes = invalid_each(path, name, format::qualified_name(name));
    causes.extend(missing_finalizer_prefix(name, path));
    causes
}

/// Whether a finalizer is neither one of Kubernetes' own nor qualified by a domain.
pub(crate) fn lacks_finalizer_prefix(name: &str) -> bool {
    !name.contains('/') && !["kubernetes", "orphan", "foregroundDeletion"].contains(&name)
}

fn missing_finalizer_prefix(name: &str, path: &str) -> Option<Cause> {
    let is_reported = lacks_finalizer_prefix(name) && format::qualified_name(name).is_empty();
    is_reported
        .then(|| Cause::invalid(path, name, "name is neither a standard finalizer name nor is it fully qualified"))
}

/// Rejects changes to immutable metadata. The caller has already copied server-managed fields from the old object.
pub fn validate_update(object: &Value, old: &Value) -> Vec<Cause> {
    let mut causes = Vec::new();
    for path in IMMUTABLE_PATHS {
        let new = object.at(path);
        let previous = old.at(path);
        if new != previous {
            causes.push(Cause::invalid(path, new.clone(), "field is immutable"));
        }
    }

    if old.has("metadata.deletionTimestamp") {
        let old_finalizers: HashSet<&Value> = old.list("metadata.finalizers").iter().collect();
        let added: Vec<Value> =
            object.list("metadata.finalizers").iter().filter(|name| !old_finalizers.contains(*name)).cloned().collect();
        if !added.is_empty() {
            let detail = format!(
                "no new finalizers can be added if the object is being deleted, found new finalizers {}",
                Value::Array(added)
            );
            causes.push(Cause::forbidden("metadata.finalizers", detail));
        }
    }

    causes
}
