//! Field management under the schema features that only CRDs have.

use super::{ApplyOptions, Conflict, apply, validate_config};
use crate::crd::served_kinds;
use crate::kind::Strategy;
use serde_json::{Value, json};
use std::sync::Arc;

fn kind_with_spec(spec: &Value) -> Arc<dyn Strategy> {
    let version = json!({
        "name": "v1", "served": true, "storage": true, "subresources": { "status": {} },
        "schema": { "openAPIV3Schema": { "type": "object", "properties": { "spec": spec } } },
    });
    let unserved = json!({ "name": "v1beta1", "served": false, "storage": false });
    let crd = json!({
        "spec": { "group": "example.com", "scope": "Cluster", "versions": [version, unserved] },
        "status": {
            "acceptedNames": { "plural": "widgets", "singular": "widget", "kind": "Widget" },
            "conditions": [{ "type": "Established", "status": "True" }],
        },
    });

    served_kinds(&crd, 1).remove(0)
}

fn untyped_kind() -> Arc<dyn Strategy> {
    kind_with_spec(&json!({ "x-kubernetes-preserve-unknown-fields": true }))
}

fn options(manager: &str) -> ApplyOptions<'_> {
    ApplyOptions { manager, subresource: "", force: false, now: "2026-01-01T00:00:00Z" }
}

fn apply_spec(kind: &dyn Strategy, live: Option<&Value>, spec: &Value, manager: &str) -> Result<Value, Vec<Conflict>> {
    apply(kind, live, &json!({ "metadata": { "name": "a" }, "spec": spec }), &options(manager))
}

#[test]
fn sole_manager_gets_the_untyped_value_that_it_applies() {
    let kind = untyped_kind();
    let values = [json!(null), json!("a"), json!([1]), json!({}), json!({ "a": 1 }), json!({ "b": {} })];
    let specs = values.map(|value| json!({ "field": value }));

    for old in &specs {
        let live = apply_spec(&*kind, None, old, "me").unwrap();
        for new in &specs {
            // Null over a map with entries only gives up the entries.
            let has_entries = old["field"].as_object().is_some_and(|map| !map.is_empty());
            let expected = if has_entries && new["field"].is_null() { json!({ "field": {} }) } else { new.clone() };

            assert_eq!(apply_spec(&*kind, Some(&live), new, "me").unwrap()["spec"], expected, "after {old}");
        }
    }
}

#[test]
fn replacing_a_scalar_with_a_map_conflicts() {
    let kind = untyped_kind();
    let live = apply_spec(&*kind, None, &json!({ "image": "a:1" }), "owner").unwrap();

    let conflicts = apply_spec(&*kind, Some(&live), &json!({ "image": { "tag": "2" } }), "me").unwrap_err();

    assert_eq!(conflicts[0].fields, [".spec.image"]);
}

#[test]
fn undeclared_field_beside_declared_ones_is_owned_like_a_map_entry() {
    let properties = json!({ "declared": { "type": "string" } });
    let kind = kind_with_spec(
        &json!({ "type": "object", "properties": properties, "x-kubernetes-preserve-unknown-fields": true }),
    );

    let live = apply_spec(&*kind, None, &json!({ "other": { "a": 1 } }), "me").unwrap();

    assert_eq!(
        live["metadata"]["managedFields"][0]["fieldsV1"],
        json!({ "f:spec": { "f:other": { ".": {}, "f:a": {} } } })
    );
}

#[test]
fn undeclared_field_with_only_its_content_recorded_lasts_as_long_as_its_owner() {
    let properties = json!({ "declared": { "type": "string" } });
    let kind = kind_with_spec(
        &json!({ "type": "object", "properties": properties, "x-kubernetes-preserve-unknown-fields": true }),
    );
    let only_declared = json!({ "declared": "x" });

    let mut stored = apply_spec(&*kind, None, &json!({ "other": { "a": 1 } }), "owner").unwrap();
    stored["metadata"]["managedFields"][0]["fieldsV1"] = json!({ "f:spec": { "f:other": { "f:a": {} } } });
    let shared = apply_spec(&*kind, Some(&stored), &json!({ "other": { "b": 2 } }), "me").unwrap();

    let kept = apply_spec(&*kind, Some(&shared), &only_declared, "me").unwrap();
    assert_eq!(kept["spec"]["other"], json!({ "a": 1 }));

    let removed = apply_spec(&*kind, Some(&kept), &only_declared, "owner").unwrap();
    assert_eq!(removed["spec"], only_declared);
}

#[test]
fn map_that_became_atomic_keeps_its_owner() {
    let [granular, atomic] = ["granular", "atomic"].map(|map_type| {
        kind_with_spec(&json!({ "type": "object", "additionalProperties": true, "x-kubernetes-map-type": map_type }))
    });
    let live = apply_spec(&*granular, None, &json!({ "a": 1 }), "owner").unwrap();

    let conflicts = apply_spec(&*atomic, Some(&live), &json!({ "b": 2 }), "me").unwrap_err();

    assert_eq!(conflicts[0].fields, [".spec"]);
}

#[test]
fn status_write_owns_no_metadata() {
    let kind = untyped_kind();
    let labelled = |value: &str| json!({ "metadata": { "name": "a", "labels": { "a": value } } });
    let live = apply(&*kind, None, &labelled("1"), &options("owner")).unwrap();

    let status = ApplyOptions { subresource: "status", ..options("controller") };
    let written = apply(&*kind, Some(&live), &labelled("2"), &status).unwrap();

    assert_eq!(written["metadata"]["managedFields"], live["metadata"]["managedFields"]);
}

#[test]
fn wrong_type_of_a_formatted_value_is_left_to_validation() {
    for (schema, spec) in [
        (json!({ "type": "string", "format": "duration" }), json!(5)),
        (json!({ "x-kubernetes-int-or-string": true }), json!([])),
    ] {
        let kind = kind_with_spec(&schema);
        let config = json!({ "metadata": { "name": "a" }, "spec": spec });

        assert_eq!(validate_config(&*kind, &config), [""; 0]);
        assert_eq!(kind.validate(&config)[0].field, "spec");
    }
}

#[test]
fn list_that_loses_its_last_item_is_removed_although_it_has_an_owner() {
    let set = json!({ "type": "array", "x-kubernetes-list-type": "set", "items": { "type": "string" } });
    let kind =
        kind_with_spec(&json!({ "type": "object", "properties": { "names": set, "size": { "type": "integer" } } }));

    let live = apply_spec(&*kind, None, &json!({ "names": ["a"] }), "me").unwrap();
    let emptied = apply_spec(&*kind, Some(&live), &json!({ "names": null, "size": 1 }), "me").unwrap();

    assert_eq!(emptied["spec"], json!({ "size": 1 }));
}

#[test]
fn undeclared_fields_may_be_applied_where_upstream_has_no_closed_type() {
    let closed = json!({ "type": "object", "properties": { "a": { "type": "string" } } });
    let parent = json!({ "type": "object", "properties": { "child": closed } });
    let mut preserving = parent.clone();
    preserving["x-kubernetes-preserve-unknown-fields"] = true.into();
    let config = json!({ "metadata": { "name": "a" }, "spec": { "child": { "other": 1 } } });

    for (schema, errors) in [(json!({ "type": "object" }), 0), (preserving, 0), (parent, 1)] {
        assert_eq!(validate_config(&*kind_with_spec(&schema), &config).len(), errors, "{schema}");
    }
}

#[test]
fn a_manager_lasts_for_as_long_as_the_definition_has_its_version() {
    let kind = untyped_kind();

    for (version, is_kept) in [("example.com/v1beta1", true), ("example.com/v1alpha1", false)] {
        let mut live = apply_spec(&*kind, None, &json!({ "size": 1 }), "old").unwrap();
        live["metadata"]["managedFields"][0]["apiVersion"] = version.into();
        assert_eq!(apply_spec(&*kind, Some(&live), &json!({ "size": 2 }), "new").is_err(), is_kept, "{version}");

        let mut updated = live.clone();
        updated["spec"]["color"] = "red".into();
        super::update(&*kind, &mut updated, Some(&live), "new", "", "2026-01-01T00:00:01Z");
        assert_eq!(updated["metadata"]["managedFields"].to_string().contains(version), is_kept, "{version}");
    }
}
