use super::*;
use crate::kind::{RequestTime, Strategy, Subresource};
use crate::managed_fields::{self, ApplyOptions};
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};
use std::sync::Arc;

const NOW: &str = "2026-01-02T03:04:05Z";

fn crd() -> Value {
    let schema = json!({
        "type": "object",
        "properties": {
            "spec": {
                "type": "object",
                "required": ["percent"],
                "properties": {
                    "percent": { "type": "number", "minimum": 0, "maximum": 100 },
                    "cost": { "type": "integer", "default": 7 },
                    "mode": { "type": "string", "enum": ["soft", "hard"], "default": "soft" },
                    "name": { "type": "string", "pattern": "^[a-z]+$", "maxLength": 5 },
                    "selector": { "type": "object", "additionalProperties": { "type": "string" } },
                    "targets": {
                        "type": "array",
                        "x-kubernetes-list-type": "map",
                        "x-kubernetes-list-map-keys": ["host"],
                        "items": {
                            "type": "object",
                            "properties": { "host": { "type": "string" }, "port": { "type": "integer", "default": 80 } },
                        },
                    },
                    "free": { "type": "object", "x-kubernetes-preserve-unknown-fields": true },
                    "size": { "x-kubernetes-int-or-string": true },
                },
            },
            "status": { "type": "object", "properties": { "ready": { "type": "boolean" } } },
        },
    });

    let columns = json!([
        { "name": "Percent", "type": "number", "jsonPath": ".spec.percent" },
        { "name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp" },
    ]);

    json!({
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "versions": [
                { "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": schema },
                  "subresources": { "status": {} }, "additionalPrinterColumns": columns,
                  "selectableFields": [{ "jsonPath": ".spec.mode" }] },
                { "name": "v2", "served": true, "storage": false, "schema": { "openAPIV3Schema": schema } },
                { "name": "v0", "served": false, "storage": false, "schema": { "openAPIV3Schema": schema } },
            ],
        },
        "status": {
            "acceptedNames": { "plural": "apislas", "singular": "apisla", "kind": "ApiSla", "shortNames": ["sla"] },
            "conditions": [{ "type": "Established", "status": "True" }],
        },
    })
}

fn kinds() -> Vec<Arc<dyn Strategy>> {
    served_kinds(&crd(), 10)
}

fn object(spec: Value) -> Value {
    json!({ "apiVersion": "example.com/v1", "kind": "ApiSla", "metadata": { "name": "a" }, "spec": spec })
}

#[test]
fn established_crd_serves_its_versions() {
    let kinds = kinds();
    let names: Vec<String> = kinds.iter().map(|kind| kind.info().api_version()).collect();
    assert_eq!(names, ["example.com/v1", "example.com/v2"]);
    assert!(kinds[0].stored_as().is_none());
    assert_eq!(kinds[1].stored_as().unwrap().info().version, "v1");
    let mut pending = crd();
    pending["status"]["conditions"][0]["status"] = "False".into();
    assert!(served_kinds(&pending, 10).is_empty());
}

#[test]
fn internal_tables_are_never_served() {
    let is_served = |group: &str, plural: &str| {
        let mut crd = crd();
        crd["spec"]["group"] = group.into();
        crd["status"]["acceptedNames"]["plural"] = plural.into();
        !served_kinds(&crd, 10).is_empty()
    };
    for plural in ["members", "pki", "renewals", "revocations"] {
        assert!(!is_served("raftsman.io", plural) && is_served("example.com", plural), "{plural}");
    }
    assert!(is_served("raftsman.io", "widgets"));
}

#[test]
fn prunes_unknown_fields_and_applies_defaults() {
    let kind = &kinds()[0];
    let sent = object(json!({
        "percent": 99.5, "unknown": 1, "free": { "any": [1] }, "selector": { "a": "b" },
        "targets": [{ "host": "x", "other": 2 }], "mode": null,
    }));

    let decoded = kind.decode(sent).unwrap();
    let unknown: Vec<String> = decoded.unknown.iter().map(ToString::to_string).collect();
    assert_eq!(unknown, [r#"unknown field "spec.targets[0].other""#, r#"unknown field "spec.unknown""#]);

    let mut object = decoded.object;
    kind.default(&mut object);
    assert_eq!(
        object["spec"],
        json!({
            "percent": 99.5, "cost": 7, "mode": "soft", "free": { "any": [1] }, "selector": { "a": "b" },
            "targets": [{ "host": "x", "port": 80 }],
        })
    );
    assert!(kind.validate(&object).is_empty());

    let causes = kind.decode(object.clone().tap(|object| object["metadata"]["labels"] = 5.into())).unwrap_err();
    assert_eq!(causes[0].field, "metadata.labels");
}

trait Tap: Sized {
    fn tap(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }
}

impl Tap for Value {}

#[test]
fn validation_messages_match_upstream() {
    let kind = &kinds()[0];
    let messages = |spec: Value| -> Vec<String> {
        kind.validate(&object(spec)).iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect()
    };

    for (spec, expected) in [
        (json!({}), "spec.percent: Required value"),
        (
            json!({ "percent": "5" }),
            r#"spec.percent: Invalid value: "string": spec.percent in body must be of type number: "string""#,
        ),
        (
            json!({ "percent": 101 }),
            "spec.percent: Invalid value: 101: spec.percent in body should be less than or equal to 100",
        ),
        (
            json!({ "percent": 1, "mode": "x" }),
            r#"spec.mode: Unsupported value: "x": supported values: "soft", "hard""#,
        ),
        (
            json!({ "percent": 1, "name": "A" }),
            r#"spec.name: Invalid value: "A": spec.name in body should match '^[a-z]+$'"#,
        ),
        (
            json!({ "percent": 1, "targets": [{ "host": "a" }, { "host": "a" }] }),
            r#"spec.targets[1]: Duplicate value: {"host":"a"}"#,
        ),
        (
            json!({ "percent": 1, "size": true }),
            r#"spec.size: Invalid value: "boolean": spec.size in body must be of type integer,string: "boolean""#,
        ),
    ] {
        assert_eq!(messages(spec), [expected]);
    }
}

#[test]
fn tracks_generation_and_isolates_status_subresource() {
    let kind = &kinds()[0];
    let mut old = object(json!({ "percent": 1 }));
    old["status"] = json!({ "ready": true });
    kind.prepare_create(&mut old, &RequestTime { now: NOW.to_owned() });
    assert_eq!((old.int("metadata.generation"), old.has("status")), (Some(1), false));

    let mut new = old.clone();
    new["spec"]["percent"] = 2.into();
    new["status"] = json!({ "ready": true });
    kind.prepare_update(&mut new, &old, None);
    assert_eq!((new.int("metadata.generation"), new.has("status")), (Some(2), false));

    let mut status = old.clone();
    status["spec"]["percent"] = 3.into();
    status["status"] = json!({ "ready": true });
    kind.prepare_update(&mut status, &old, Some(Subresource::Status));
    assert_eq!((status["spec"]["percent"].as_i64(), status.flag("status.ready")), (Some(1), true));
}

#[test]
fn normalizes_objects_from_older_schemas_and_other_versions() {
    let kinds = kinds();
    let json = object(json!({ "percent": 1, "gone": 2 })).to_string();
    assert!(kinds[0].convert_stored(json.as_bytes(), 11).is_none(), "written after the CRD");
    let shown = kinds[0].convert_stored(json.as_bytes(), 9).unwrap();
    assert_eq!(shown["spec"], json!({ "percent": 1, "cost": 7, "mode": "soft" }));
    assert_eq!(kinds[1].convert_stored(json.as_bytes(), 11).unwrap()["apiVersion"], "example.com/v2");
    assert_eq!(kinds[1].to_stored(json!({ "apiVersion": "example.com/v2" }))["apiVersion"], "example.com/v1");
}

#[test]
fn printer_columns_and_selectable_fields_come_from_crd() {
    let kind = &kinds()[0];
    let mut object = object(json!({ "percent": 99.5, "mode": "hard" }));
    object["metadata"]["creationTimestamp"] = "2026-01-02T03:04:00Z".into();
    assert_eq!(kind.cells(&object, NOW), [json!("a"), json!(99.5), json!("5s")]);
    assert_eq!(kind.columns()[1]["name"], "Percent");
    assert_eq!(kind.fields(&object), [("spec.mode", "hard".to_owned())]);
}

#[test]
fn field_ownership_follows_schema() {
    let kind = &*kinds()[0];
    let live = object(json!({ "percent": 1, "targets": [{ "host": "a", "port": 1 }], "free": { "x": { "y": 1 } } }));
    let mut live = live;
    managed_fields::update(kind, &mut live, None, "me", "", NOW);

    let fields = &live["metadata"]["managedFields"][0]["fieldsV1"]["f:spec"];
    assert_eq!(
        *fields,
        json!({
            ".": {}, "f:percent": {}, "f:free": { ".": {}, "f:x": { ".": {}, "f:y": {} } },
            "f:targets": { ".": {}, "k:{\"host\":\"a\"}": { ".": {}, "f:host": {}, "f:port": {} } },
        })
    );

    let config = object(json!({ "targets": [{ "host": "b" }] }));
    let options = ApplyOptions { manager: "other", subresource: "", force: false, now: NOW };
    let merged = managed_fields::apply(kind, Some(&live), &config, &options).unwrap();
    assert_eq!(merged["spec"]["targets"].as_array().unwrap().len(), 2);
}

#[test]
fn evaluates_validation_and_transition_rules() {
    let mut crd = crd();
    let spec = &mut crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    spec["x-kubernetes-validations"] = json!([
        { "rule": "self.percent <= double(self.cost) * 10.0", "message": "too cheap for this promise" },
        { "rule": "self.mode == oldSelf.mode", "messageExpression": "'mode stays ' + oldSelf.mode", "fieldPath": ".mode" },
    ]);
    let kind = &served_kinds(&crd, 10)[0];

    let old = object(json!({ "percent": 50.0, "cost": 7, "mode": "soft" }));
    assert!(kind.validate(&old).is_empty(), "{:?}", kind.validate(&old));
    let new = object(json!({ "percent": 90.0, "cost": 7, "mode": "hard" }));

    let messages = |causes: Vec<raftsman_apimachinery::status::Cause>| -> Vec<String> {
        causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect()
    };
    assert_eq!(messages(kind.validate(&new)), [r#"spec: Invalid value: "object": too cheap for this promise"#]);
    assert_eq!(
        messages(kind.validate_update(&new, &old, None)),
        [r#"spec.mode: Invalid value: "object": mode stays soft"#]
    );
}

/// The fields of `spec` that a schema with these properties rejects. With `old`, validates it as an update.
fn rejected_fields(properties: &Value, spec: Value, old: Option<&Value>) -> Vec<String> {
    let mut crd = crd();
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"] =
        json!({ "type": "object", "properties": properties });
    let kind = &served_kinds(&crd, 10)[0];

    let new = object(spec);
    let causes = match old.cloned().map(object) {
        None => kind.validate(&new),
        Some(old) => {
            let mut causes = kind.validate_change(&new, &old, None);
            let tolerated = kind.tolerated_causes(&old);
            causes.object.retain(|cause| !tolerated.contains(cause));
            [causes.object, causes.update].concat()
        }
    };

    causes.into_iter().map(|cause| cause.field).collect()
}

#[test]
fn ratcheting_tolerates_only_unchanged_values() {
    let small = json!({ "type": "integer", "x-kubernetes-validations": [{ "rule": "self < 10" }] });
    let bounded = json!({ "type": "integer", "maximum": 9 });
    let properties = json!({
        "ruled": small, "bounded": bounded, "other": { "type": "integer" },
        "entries": { "type": "object", "additionalProperties": small },
        "atomic": { "type": "array", "items": bounded },
        "keyed": {
            "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
            "items": { "type": "object", "properties": { "name": { "type": "string" }, "size": bounded } },
        },
    });

    let item = json!({ "name": "a", "size": 10 });
    let old = json!({ "ruled": 10, "bounded": 10, "entries": { "a": 10 }, "atomic": [10], "keyed": [item] });
    let changed = |field: &str, value: Value| {
        let mut new = old.clone();
        new[field] = value;
        rejected_fields(&properties, new, Some(&old))
    };

    assert_eq!(changed("other", json!(1)), [""; 0]);
    assert_eq!(changed("keyed", json!([{ "name": "first" }, item])), [""; 0], "items are correlated by key");
    assert_eq!(
        changed("ruled", json!(5000)),
        ["spec.ruled"],
        "a changed value is validated even if the old one was invalid"
    );
    assert_eq!(changed("entries", json!({ "a": 10, "b": 10 })), ["spec.entries[b]"]);
    assert_eq!(changed("atomic", json!([10, 1])), ["spec.atomic[0]"]);
}

#[test]
fn optional_old_self_rule_applies_on_create() {
    let rule = json!({ "rule": "oldSelf.hasValue() || self == 0", "optionalOldSelf": true });
    let properties = json!({ "step": { "type": "integer", "x-kubernetes-validations": [rule] } });
    assert_eq!(rejected_fields(&properties, json!({ "step": 1 }), None), ["spec.step"]);
    assert_eq!(rejected_fields(&properties, json!({ "step": 1 }), Some(&json!({ "step": 0 }))), [""; 0]);
}

#[test]
fn finalizers_of_custom_objects_need_no_domain() {
    let with_finalizer = |name: &str| json!({ "metadata": { "name": "a", "namespace": "x", "finalizers": [name] } });
    let custom = &kinds()[0];
    let built_in = crate::registry::by_resource("", "v1", "configmaps").unwrap();
    let error_count = |name: &str, kind: &Arc<dyn Strategy>| {
        crate::meta_validation::validate(&with_finalizer(name), kind.info()).len()
    };
    assert_eq!([error_count("finalizer.example.org", custom), error_count("finalizer.example.org", built_in)], [0, 1]);
    assert_ne!(error_count("no name", custom), 0);
}

#[test]
fn validates_names_embedded_resources_and_multiple_of() {
    let mut crd = crd();
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"] = json!({ "type": "object", "properties": {
        "metadata": { "type": "object", "properties": {
            "name": { "type": "string", "maxLength": 3, "x-kubernetes-validations": [{ "rule": "self != 'no'" }] },
        } },
        "whole": { "type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true },
        "step": { "type": "number", "multipleOf": 0.1 },
        "word": { "type": "string", "pattern": r"^[\w-.]+$" },
    } });
    let kind = served_kinds(&crd, 1).remove(0);
    let invalid_fields =
        |object: Value| kind.validate(&object).into_iter().map(|cause| cause.field).collect::<Vec<_>>();

    let embedded = json!({ "apiVersion": "v1", "kind": "Pod" });
    assert_eq!(
        invalid_fields(json!({ "metadata": { "name": "one" }, "whole": embedded, "step": 0.3, "word": "a-b.c" })),
        [""; 0]
    );
    assert_eq!(invalid_fields(json!({ "metadata": { "name": "four" } })), ["metadata.name", "<nil>"]);
    assert_eq!(invalid_fields(json!({ "metadata": { "name": "no" } })), ["metadata.name"]);

    let object = json!({ "metadata": {}, "whole": {}, "step": 0.35, "word": "ä" });
    assert_eq!(invalid_fields(object), ["step", "word", "whole.apiVersion", "whole.kind", "<nil>"]);
}

/// The versions of a CRD whose `spec` has these schemas; the first is stored.
fn with_specs(specs: &[Value]) -> Vec<Arc<dyn Strategy>> {
    with_conversion("None", specs)
}

fn with_conversion(strategy: &str, specs: &[Value]) -> Vec<Arc<dyn Strategy>> {
    let version = |(at, spec): (usize, &Value)| {
        let schema = json!({ "type": "object", "properties": { "spec": spec } });
        let scale = json!({ "specReplicasPath": ".spec.want", "statusReplicasPath": ".spec.have", "labelSelectorPath": ".spec.by" });
        json!({
            "name": format!("v{}", at + 1), "served": true, "storage": at == 0,
            "schema": { "openAPIV3Schema": schema }, "subresources": { "scale": scale },
        })
    };

    let mut crd = crd();
    crd["spec"]["versions"] = specs.iter().enumerate().map(version).collect();
    crd["spec"]["conversion"] = json!({ "strategy": strategy, "webhook": {} });
    served_kinds(&crd, 10)
}

#[test]
fn rules_skip_nulls_and_fail_closed_when_they_do_not_compile() {
    let field = |rule: &str| {
        let name = json!({ "type": "string", "nullable": true, "x-kubernetes-validations": [{ "rule": rule }] });
        with_specs(&[json!({ "type": "object", "properties": { "name": name } })]).remove(0)
    };
    let null = object(json!({ "name": null }));
    let named = object(json!({ "name": "a" }));
    assert_eq!(field("self.startsWith('a')").validate(&null), []);
    assert_eq!(field("self == oldSelf").validate_update(&named, &null, None), []);
    assert!(field("self.unknown()").validate(&named)[0].message.contains("rule compile error"));
}

#[test]
fn rules_see_a_null_field_as_absent() {
    let validate = |rule: &str| {
        let text = json!({ "type": "string", "nullable": true });
        let properties = json!({ "name": text, "labels": { "type": "object", "additionalProperties": text } });
        let spec =
            json!({ "type": "object", "properties": properties, "x-kubernetes-validations": [{ "rule": rule }] });

        with_specs(&[spec]).remove(0).validate(&object(json!({ "name": null, "labels": { "a": null } })))
    };

    for rule in
        ["!has(self.name)", "!self.?name.hasValue()", "!('name' in dyn(self))", "self == self", "'a' in self.labels"]
    {
        assert_eq!(validate(rule), [], "{rule}");
    }
    for rule in ["dyn(self.name) == null", "dyn(self)['name'] == null"] {
        let causes = validate(rule);
        assert!(matches!(&causes[..], [cause] if cause.message.contains("no such key: name")), "{rule}: {causes:?}");
    }
}

#[test]
fn null_map_entries_are_dropped() {
    let kind = with_specs(&[json!({ "type": "object", "additionalProperties": { "type": "string" } })]).remove(0);
    let decoded = kind.decode(object(json!({ "a": null, "b": "x" }))).unwrap();
    assert_eq!(decoded.object["spec"], json!({ "b": "x" }));
}

#[test]
fn only_nulls_that_a_mutation_left_alone_are_restored() {
    let original = json!({ "kept": null, "removed": null, "set": null, "cleared": 1, "items": [{ "kept": null }] });
    let mutated = json!({ "kept": null, "set": 1, "cleared": null, "added": null, "items": [{ "kept": null }, {}] });
    let mut pruned = json!({ "set": 1, "items": [{}, {}] });

    restore_nulls(&mut pruned, &original, &mutated);

    assert_eq!(pruned, json!({ "kept": null, "set": 1, "items": [{ "kept": null }, {}] }));
}

#[test]
fn defaults_stop_at_the_size_of_the_largest_object() {
    let item =
        json!({ "type": "object", "properties": { "text": { "type": "string", "default": "x".repeat(100_000) } } });
    let kind = with_specs(&[json!({ "type": "array", "items": item })]).remove(0);
    let mut defaulted = object(vec![json!({}); 1000].into());
    kind.default(&mut defaulted);
    assert_eq!(defaulted.list("spec").iter().filter(|item| item.has("text")).count(), 84);
}

#[test]
fn stored_bytes_have_the_defaults_of_the_storage_version() {
    let spec = |size: Value| json!({ "type": "object", "properties": { "size": size } });
    let kinds = with_specs(&[spec(json!({ "type": "integer", "default": 3 })), spec(json!({ "type": "integer" }))]);
    let stored = kinds[1].to_stored(object(json!({})));
    // Revision 0 is older than the CRD, and takes the full path.
    assert_eq!(kinds[0].convert_stored(stored.to_string().as_bytes(), 0), Some(stored));
}

#[test]
fn fields_behind_the_scale_subresource_fit_a_scale() {
    let kind = with_specs(&[json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })]).remove(0);
    assert_eq!(kind.validate(&object(json!({ "want": 1, "have": 0, "by": "a=b" }))), []);
    let causes = kind.validate(&object(json!({ "want": "3", "have": -1, "by": {} })));
    assert_eq!(causes.iter().map(|cause| &*cause.field).collect::<Vec<_>>(), [".spec.want", ".spec.have", ".spec.by"]);
}

#[test]
fn scalar_above_a_scale_field_is_not_taken_for_its_value() {
    let kind = with_specs(&[json!({ "x-kubernetes-preserve-unknown-fields": true })]).remove(0);

    for spec in [json!(1), json!("a=b")] {
        let stored = object(spec);
        let fields: Vec<String> = kind.validate(&stored).into_iter().map(|cause| cause.field).collect();
        assert_eq!(fields, [".spec.want", ".spec.have", ".spec.by"]);

        // An earlier release may have stored it.
        let mut updated = stored.clone();
        updated["status"] = json!({});
        assert_eq!(kind.validate_change(&updated, &stored, None).object, []);
    }

    let valid = object(json!({ "want": 1, "have": 1, "by": "a=b" }));
    let causes = kind.validate_change(&object(json!(1)), &valid, None).object;
    assert!(causes.iter().any(|cause| cause.field == ".spec.want"), "{causes:?}");
}

/// The schema of an object with these string fields.
fn strings(names: &[&str]) -> Value {
    let properties: Value = names.iter().map(|name| (*name, json!({ "type": "string" }))).collect();
    json!({ "type": "object", "properties": properties })
}

fn in_v2(spec: Value) -> Value {
    object(spec).tap(|object| object["apiVersion"] = "example.com/v2".into())
}

#[test]
fn new_object_is_read_with_the_default_status() {
    let mut crd = crd();
    let schema = &mut crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    schema["properties"]["status"]["default"] = json!({ "ready": false });
    let kind = served_kinds(&crd, 10).remove(0);

    let mut created = object(json!({ "percent": 1 }));
    created["status"] = json!({ "ready": true });
    kind.prepare_create(&mut created, &RequestTime { now: NOW.to_owned() });

    let served = kind.convert_stored(created.to_string().as_bytes(), 11).unwrap();
    assert_eq!(served["status"], json!({ "ready": false }));
    assert_eq!(kind.convert_stored(served.to_string().as_bytes(), 12), None);
}

#[test]
fn stored_objects_are_pruned_by_the_storage_version() {
    let specs = [strings(&["a"]), strings(&["a", "b"])];
    let both = json!({ "a": "1", "b": "2" });
    assert_eq!(with_specs(&specs)[1].to_stored(in_v2(both.clone())), object(json!({ "a": "1" })));
    assert_eq!(with_conversion("Webhook", &specs)[1].to_stored(object(both)), object(json!({ "a": "1" })));
}

#[test]
fn list_items_inherit_preserve_unknown_fields() {
    let item = json!({ "type": "object", "properties": { "declared": strings(&["a"]) } });
    let row = json!({ "type": "array", "items": item });
    let rows = json!({ "type": "array", "x-kubernetes-preserve-unknown-fields": true, "items": row });
    let kind = with_specs(&[rows]).remove(0);

    let decoded = kind.decode(object(json!([[{ "id": 1, "declared": { "a": "1", "b": "2" } }]]))).unwrap();

    assert_eq!(decoded.object["spec"], json!([[{ "id": 1, "declared": { "a": "1" } }]]));
}

#[test]
fn unconverted_object_keeps_its_version_and_fields() {
    let kinds = with_conversion("Webhook", &[strings(&["a"]), strings(&["b"])]);
    let unconverted = in_v2(json!({ "b": "2" }));
    assert_eq!(kinds[1].to_stored(unconverted.clone()), unconverted);
}

#[test]
fn empty_objects_stay_for_as_long_as_they_are_applied() {
    let kind = kinds().remove(0);
    let options = ApplyOptions { manager: "helm", subresource: "", force: false, now: NOW };
    let config = object(json!({ "percent": 1, "selector": {}, "free": { "emptyDir": {} } }));

    let first = managed_fields::apply(&*kind, None, &config, &options).unwrap();
    let second = managed_fields::apply(&*kind, Some(&first), &config, &options).unwrap();
    assert_eq!(second["spec"], config["spec"]);

    let reduced = object(json!({ "percent": 1 }));
    let third = managed_fields::apply(&*kind, Some(&second), &reduced, &options).unwrap();
    assert_eq!(third["spec"], reduced["spec"]);
}

#[test]
fn serves_old_storage_version_in_requested_version() {
    let kinds = with_specs(&[strings(&["a"]), strings(&["a"])]);
    let stored = in_v2(json!({ "a": "1" })).to_string();
    assert_eq!(kinds[0].convert_stored(stored.as_bytes(), 11), Some(object(json!({ "a": "1" }))));
}

#[test]
fn whole_numbers_are_stored_as_integers() {
    let sent = object(json!({ "percent": 0.5, "cost": 2.0, "free": { "sizes": [1e3, 1e30] } }));

    let decoded = kinds()[0].decode(sent).unwrap();

    assert_eq!(decoded.object["spec"], json!({ "percent": 0.5, "cost": 2, "free": { "sizes": [1000, 1e30] } }));
}

#[test]
fn rules_run_unless_the_structure_is_invalid() {
    let rules = json!([{ "rule": "self < 2" }, { "rule": "self == oldSelf" }]);
    let properties = json!({ "a": { "type": "integer", "minimum": 1 }, "b": { "type": "integer", "x-kubernetes-validations": rules } });

    assert_eq!(rejected_fields(&properties, json!({ "a": 0, "b": 2 }), None), ["spec.a", "spec.b"]);
    assert_eq!(
        rejected_fields(&properties, json!({ "a": "x", "b": 2 }), Some(&json!({ "b": 1 }))),
        ["spec.a", "<nil>"]
    );
}

#[test]
fn values_are_rejected_in_the_same_fields_as_upstream() {
    let embedded = json!({
        "type": "object", "x-kubernetes-embedded-resource": true,
        "properties": { "kind": { "type": "string", "enum": ["Pod"] } },
    });
    let resource = |kind: &str, metadata: Value| json!({ "apiVersion": "v1", "kind": kind, "metadata": metadata });
    let either = json!([{ "required": ["x"] }, { "required": ["y"] }]);
    let set = json!({ "type": "array", "x-kubernetes-list-type": "set", "items": { "type": "integer" } });
    let failing_rule = json!([{ "rule": "self.x == 1", "fieldPath": ".x" }]);

    let cases: [(Value, Value, &[&str]); 9] = [
        (json!({ "type": "integer", "format": "int32" }), json!(1_u32 << 31), &["<nil>"]),
        (json!({ "type": "string", "nullable": true, "enum": ["a"] }), Value::Null, &["spec.a"]),
        (json!({ "type": "object", "additionalProperties": false }), json!({ "x": 1 }), &["spec.a"]),
        (json!({ "type": "object", "oneOf": either }), json!({}), &["<nil>", "spec.a.x"]),
        (json!({ "type": "integer", "not": { "minimum": 1 } }), json!(1), &["<nil>"]),
        (set, json!([1, 2, 1, 2, 1]), &["spec.a[2]", "spec.a[3]"]),
        (embedded.clone(), resource("Job", json!({})), &["spec.a.kind"]),
        (embedded, resource("Pod", json!({ "namespace": "A" })), &["spec.a.metadata.namespace"]),
        (
            json!({ "type": "object", "properties": { "x": { "type": "integer" } }, "x-kubernetes-validations": failing_rule }),
            json!({}),
            &["spec.a"],
        ),
    ];
    for (schema, value, expected) in cases {
        assert_eq!(rejected_fields(&json!({ "a": schema }), json!({ "a": value }), None), expected, "{schema}");
    }
}

#[test]
fn list_with_stored_duplicates_may_change() {
    let properties =
        json!({ "a": { "type": "array", "x-kubernetes-list-type": "set", "items": { "type": "integer" } } });

    assert_eq!(rejected_fields(&properties, json!({ "a": [1, 1, 2] }), Some(&json!({ "a": [1, 1] }))), [""; 0]);
}

#[test]
fn stored_rule_may_read_untyped_entries() {
    let rules = json!([{ "rule": "has(self.x)" }]);
    let properties =
        json!({ "a": { "type": "object", "additionalProperties": true, "x-kubernetes-validations": rules } });

    assert_eq!(rejected_fields(&properties, json!({ "a": { "x": 1 } }), None), [""; 0]);
}

#[test]
fn new_finalizer_without_a_domain_gets_a_warning() {
    let kind = kinds().remove(0);
    let object = json!({ "metadata": { "finalizers": ["finalizer.example.org", "example.org/a", "orphan"] } });

    assert_eq!(kind.warnings(&object).len(), 1);
    assert_eq!(kind.update_warnings(&object, &object, None), [""; 0]);
}

#[test]
fn errors_name_map_keys_as_upstream() {
    let map_of = |entry: Value| json!({ "type": "object", "additionalProperties": entry });
    let set = json!({ "type": "array", "x-kubernetes-list-type": "set", "items": { "type": "integer" } });
    let embedded = json!({ "type": "object", "x-kubernetes-embedded-resource": true });
    let with_rule = json!({
        "type": "object",
        "properties": { "b": map_of(json!({ "type": "string" })) },
        "x-kubernetes-validations": [{ "rule": "false", "fieldPath": "['b'].x" }],
    });

    for (schema, value, field) in [
        (map_of(map_of(set)), json!({ "x": { "y": [1, 1] } }), "spec.a[x][y][1]"),
        (map_of(embedded), json!({ "x": { "apiVersion": "v1" } }), "spec.a[x].kind"),
        (with_rule, json!({}), "spec.a.b[x]"),
    ] {
        assert_eq!(rejected_fields(&json!({ "a": schema }), json!({ "a": value }), None), [field]);
    }
}

#[test]
fn reordered_map_list_is_unchanged() {
    let properties = json!({ "a": {
        "type": "array", "maxItems": 1, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["id"],
        "items": { "type": "object", "properties": { "id": { "type": "integer" } } },
    } });
    let spec = |first: u8, second: u8| json!({ "a": [{ "id": first }, { "id": second }] });

    assert_eq!(rejected_fields(&properties, spec(2, 1), Some(&spec(1, 2))), [""; 0]);
    assert_eq!(rejected_fields(&properties, spec(1, 1), Some(&spec(1, 2))), ["spec.a", "spec.a[1]"]);
}
