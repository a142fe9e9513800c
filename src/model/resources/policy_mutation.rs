//! MutatingAdmissionPolicy patches: applies the result of an expression to an object.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/mutating/patch/smd.go`
//! - `staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/mutating/patch/json_patch.go`

use crate::crd::Structural;
use crate::kind::{Schema, Strategy};
use crate::managed_fields::{ApplyOptions, apply, validate_config};
use raftsman_apimachinery::patch::{self, PatchError};
use raftsman_apimachinery::value::{At, copy, set};
use serde_json::{Map, Value};

/// Field manager for the apply. No client can use this name, and its entry is removed afterwards.
const MANAGER: &str = "\u{0}policy";

/// Merges an `Object{…}` into the object like server-side apply, leaving field ownership unchanged. The result must
/// still be decoded, like that of an apply.
///
/// # Errors
///
/// The change does not match the schema, or touches an atomic field, whose omitted parts would be lost.
pub fn apply_configuration(kind: &dyn Strategy, object: &Value, change: &Value) -> Result<Value, String> {
    let mut change = change.clone();
    for name in ["apiVersion", "kind"] {
        copy(&mut change, object, name);
    }
    let errors = validate_config(kind, &change);
    if !errors.is_empty() {
        let errors = errors.join("\n");
        return Err(format!("error applying patch: failed to convert patch object to typed object: {errors}"));
    }
    let options = ApplyOptions { manager: MANAGER, subresource: "", force: true, now: "" };
    let mut changed = apply(kind, Some(object), &change, &options)
        .map_err(|_| "error applying patch: failed to merge patch".to_owned())?;

    if let Schema::Custom(schema) = kind.schema() {
        keep_declared_fields(schema, &mut change);
    }

    let entries = changed.list("metadata.managedFields").iter();
    let applied_fields = entries.filter(|entry| entry.text("manager") == MANAGER).map(|entry| entry.at("fieldsV1"));
    let mut atomic_paths = Vec::new();
    applied_fields.for_each(|fields| find_atomic_paths(fields, &change, String::new(), &mut atomic_paths));
    if !atomic_paths.is_empty() {
        let atomic_paths = atomic_paths.join(", ");
        let rule = "may not mutate atomic arrays, maps or structs";
        return Err(format!("error applying patch: invalid ApplyConfiguration: {rule}: {atomic_paths}"));
    }
    match object.at("metadata.managedFields") {
        Value::Null => copy(&mut changed, object, "metadata.managedFields"),
        entries => set(&mut changed, "metadata.managedFields", entries.clone()),
    }
    Ok(changed)
}

/// As upstream, a policy may replace a list that is below a map entry or in untyped content.
fn keep_declared_fields(schema: &Structural, change: &mut Value) {
    match (change, schema.items.as_deref()) {
        (Value::Object(fields), _) if !schema.atomic => fields.retain(|name, value| {
            if schema.embedded_field(name).is_some() {
                return true;
            }

            let Some(field) = schema.fields.get(name) else { return false };
            keep_declared_fields(field, value);
            true
        }),
        (Value::Array(items), Some(schema)) => items.iter_mut().for_each(|item| keep_declared_fields(schema, item)),
        _ => {}
    }
}

/// Collects the paths of atomic lists and objects in a change, given its managed field set.
fn find_atomic_paths(fields: &Value, change: &Value, path: String, atomic_paths: &mut Vec<String>) {
    let Some(fields) = fields.as_object() else { return };

    let leaf = fields.keys().all(|step| step == ".");
    match change {
        Value::Object(map) if !map.is_empty() && !leaf => {
            for (name, value) in map {
                if let Some(fields) = fields.get(&format!("f:{name}")) {
                    find_atomic_paths(fields, value, format!("{path}.{name}"), atomic_paths);
                }
            }
        }
        Value::Array(items) if !items.is_empty() && !leaf => {
            for (at, item) in items.iter().enumerate().filter(|(_, item)| item.is_object()) {
                if let Some((_, fields)) = fields.iter().find(|(step, _)| key_matches(step, item)) {
                    find_atomic_paths(fields, item, format!("{path}[{at}]"), atomic_paths);
                }
            }
        }
        Value::Object(map) if !map.is_empty() => atomic_paths.push(path),
        Value::Array(items) if !items.is_empty() => atomic_paths.push(path),
        _ => {}
    }
}

/// Whether a path element such as `k:{"name":"a"}` identifies this item.
fn key_matches(step: &str, item: &Value) -> bool {
    let keys = step.strip_prefix("k:").and_then(|keys| serde_json::from_str::<Map<String, Value>>(keys).ok());
    // A key field that the item omits appears with its default in the path element.
    keys.is_some_and(|keys| keys.iter().all(|(name, value)| item.get(name).is_none_or(|actual| actual == value)))
}

/// Applies `JSONPatch{…}` operations. A failed `test` operation leaves the object unchanged; any other failure is an
/// error.
pub fn apply_operations(object: &Value, operations: &Value) -> Result<Value, PatchError> {
    match patch::json(object, operations) {
        Err(error) if error.is_test_failure() => Ok(object.clone()),
        patched => patched,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry;
    use serde_json::json;

    fn deployment() -> Value {
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": { "name": "web", "labels": { "a": "1" }, "managedFields": [{ "manager": "x" }] },
            "spec": {
                "replicas": 1, "selector": { "matchLabels": { "a": "1" } },
                "template": { "spec": { "containers": [{ "name": "a", "image": "i" }, { "name": "b", "image": "j" }] } },
            },
        })
    }

    fn apply(change: Value) -> Result<Value, String> {
        let kind = &**registry::by_resource("apps", "v1", "deployments").unwrap();
        apply_configuration(kind, &deployment(), &change)
    }

    #[test]
    fn merges_apply_configuration() {
        let containers = json!([{ "name": "b", "image": "new" }, { "name": "c", "image": "k" }]);
        let spec = json!({ "replicas": 5, "template": { "spec": { "containers": containers } } });
        let changed = apply(json!({ "metadata": { "labels": { "b": "2" } }, "spec": spec })).unwrap();
        assert_eq!(changed.at("metadata.labels"), &json!({ "a": "1", "b": "2" }));
        assert_eq!(changed.at("metadata.managedFields"), &json!([{ "manager": "x" }]));
        assert_eq!(changed.int("spec.replicas"), Some(5));
        let images: Vec<&str> =
            changed.list("spec.template.spec.containers").iter().map(|container| container.text("image")).collect();
        assert_eq!(images, ["i", "new", "k"]);
    }

    #[test]
    fn rejects_changes_to_atomic_fields() {
        let error = apply(json!({ "spec": { "selector": { "matchLabels": { "b": "2" } } } })).unwrap_err();
        assert!(error.ends_with("may not mutate atomic arrays, maps or structs: .spec.selector"), "{error}");
        let container = json!({ "name": "a", "args": ["x"] });
        let error = apply(json!({ "spec": { "template": { "spec": { "containers": [container] } } } })).unwrap_err();
        assert!(error.ends_with(": .spec.template.spec.containers[0].args"), "{error}");
        let error = apply(json!({ "spec": { "replicas": {} } })).unwrap_err();
        assert!(error.contains("failed to convert patch object to typed object"), "{error}");
    }

    #[test]
    fn only_declared_lists_of_a_custom_resource_are_protected() {
        let list = json!({ "type": "array", "items": { "type": "string" } });

        for (spec, is_allowed) in [
            (json!({ "type": "object", "properties": { "hosts": list } }), false),
            (json!({ "type": "object", "additionalProperties": list }), true),
            (json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true }), true),
        ] {
            let schema = json!({ "openAPIV3Schema": { "type": "object", "properties": { "spec": spec } } });
            let version = json!({ "name": "v1", "served": true, "storage": true, "schema": schema });
            let crd = json!({
                "spec": { "group": "example.com", "scope": "Cluster", "versions": [version] },
                "status": {
                    "acceptedNames": { "plural": "widgets", "singular": "widget", "kind": "Widget" },
                    "conditions": [{ "type": "Established", "status": "True" }],
                },
            });
            let kind = crate::crd::served_kinds(&crd, 1).remove(0);

            let object = json!({ "apiVersion": "example.com/v1", "kind": "Widget", "metadata": { "name": "a" } });
            let changed = apply_configuration(&*kind, &object, &json!({ "spec": { "hosts": ["a"] } }));
            assert_eq!(changed.is_ok(), is_allowed, "{spec}");
        }
    }

    #[test]
    fn a_failed_test_changes_nothing() {
        let add = json!({ "op": "add", "path": "/spec/replicas", "value": 2 });
        let test = |value| json!({ "op": "test", "path": "/spec/replicas", "value": value });
        let run = |operations| apply_operations(&deployment(), &operations);
        assert_eq!(run(json!([test(1), add])).unwrap().int("spec.replicas"), Some(2));
        assert_eq!(run(json!([test(3), add])).unwrap(), deployment());
        assert!(run(json!([{ "op": "remove", "path": "/spec/nothing" }])).is_err());
    }

    #[test]
    fn a_test_of_a_missing_field_is_an_error_only_without_its_parent() {
        let add = json!({ "op": "add", "path": "/spec/replicas", "value": 2 });
        let test = |path| json!({ "op": "test", "path": path, "value": 1 });
        let run = |operations| apply_operations(&deployment(), &operations);

        assert_eq!(run(json!([add, test("/spec/nothing")])).unwrap(), deployment());
        assert!(run(json!([add, test("/spec/nothing/a")])).is_err());
    }
}
