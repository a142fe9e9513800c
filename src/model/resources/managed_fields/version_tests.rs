//! Managers of a HorizontalPodAutoscaler, whose CPU target is a field in v1 and an item of `spec.metrics` in v2.

use super::*;
use crate::registry;
use serde_json::json;

const NOW: &str = "2026-01-01T00:00:01Z";

fn version(name: &str) -> &'static dyn Strategy {
    &**registry::by_resource("autoscaling", name, "horizontalpodautoscalers").unwrap()
}

fn served(kind: &dyn Strategy, stored: &Value) -> Value {
    let object = kind.convert_stored(stored.to_string().as_bytes(), 1).unwrap_or_else(|| stored.clone());
    kind.decode(object).unwrap().object
}

/// Applies the required fields and the CPU target, if any. Takes and returns the object as stored.
fn apply_target(
    stored: Option<&Value>,
    manager: &str,
    version_name: &str,
    percent: Option<u32>,
) -> Result<Value, Vec<Conflict>> {
    let kind = version(version_name);
    let mut config = json!({
        "apiVersion": kind.info().api_version(), "kind": "HorizontalPodAutoscaler", "metadata": { "name": "h" },
        "spec": { "maxReplicas": 3, "scaleTargetRef": { "kind": "Deployment", "name": "web" } },
    });
    match (percent, version_name) {
        (None, _) => {}
        (Some(percent), "v1") => config["spec"]["targetCPUUtilizationPercentage"] = percent.into(),
        (Some(percent), _) => {
            let target = json!({ "type": "Utilization", "averageUtilization": percent });
            config["spec"]["metrics"] =
                json!([{ "type": "Resource", "resource": { "name": "cpu", "target": target } }]);
        }
    }

    apply_config(kind, stored, manager, &config)
}

fn apply_config(
    kind: &dyn Strategy,
    stored: Option<&Value>,
    manager: &str,
    config: &Value,
) -> Result<Value, Vec<Conflict>> {
    let live = stored.map(|stored| served(kind, stored));
    let options = ApplyOptions { manager, subresource: "", force: false, now: NOW };
    let mut object = kind.decode(apply(kind, live.as_ref(), config, &options)?).unwrap().object;
    kind.default(&mut object);

    let mut stored = kind.to_stored(object);
    version("v2").default(&mut stored);
    Ok(stored)
}

fn target(stored: &Value) -> Value {
    served(version("v1"), stored).at("spec.targetCPUUtilizationPercentage").clone()
}

#[test]
fn a_field_stays_until_its_last_owner_in_any_version_omits_it() {
    for [first, second] in [["v1", "v2"], ["v2", "v1"]] {
        let stored = apply_target(None, "a", first, Some(50)).unwrap();
        let stored = apply_target(Some(&stored), "b", second, Some(50)).unwrap();

        let stored = apply_target(Some(&stored), "a", first, None).unwrap();
        assert_eq!(target(&stored), 50, "the manager of {second} owns it too");

        let stored = apply_target(Some(&stored), "b", second, None).unwrap();
        assert_eq!(target(&stored), 80, "the default, once the manager of {second} omits it");
    }
}

#[test]
fn managers_of_different_versions_conflict() {
    for (owner, applier, field) in [("v1", "v2", ".spec.targetCPUUtilizationPercentage"), ("v2", "v1", ".spec.metrics")]
    {
        let stored = apply_target(None, "a", owner, Some(50)).unwrap();

        let conflicts = apply_target(Some(&stored), "b", applier, Some(60)).unwrap_err();

        assert_eq!(conflicts.iter().flat_map(|conflict| &conflict.fields).collect::<Vec<_>>(), [field]);
    }
}

#[test]
fn an_applier_that_changes_versions_loses_only_what_it_omits() {
    for [before, after] in [["v1", "v2"], ["v2", "v1"]] {
        for (percent, expected) in [(Some(50), 50), (Some(60), 60), (None, 80)] {
            let stored = apply_target(None, "a", before, Some(50)).unwrap();

            let stored = apply_target(Some(&stored), "a", after, percent).unwrap();

            assert_eq!(target(&stored), expected, "{before} to {after}, {percent:?}");
            assert_eq!(stored.text("spec.scaleTargetRef.name"), "web");
        }
    }
}

#[test]
fn a_list_stays_if_another_version_owns_one_of_its_items() {
    let metric = |name: &str| {
        let target = json!({ "type": "Utilization", "averageUtilization": 50 });
        json!({ "type": "Resource", "resource": { "name": name, "target": target } })
    };
    let config = json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": { "name": "h" },
        "spec": {
            "maxReplicas": 3, "scaleTargetRef": { "kind": "Deployment", "name": "web" },
            "metrics": [metric("cpu"), metric("memory")],
        },
    });
    let stored = apply_config(version("v2"), None, "a", &config).unwrap();

    let stored = apply_target(Some(&stored), "a", "v1", Some(60)).unwrap();

    assert_eq!(target(&stored), 60);
}

#[test]
fn an_update_takes_a_field_from_its_manager_in_another_version() {
    let v1 = version("v1");
    let old = served(v1, &apply_target(None, "a", "v2", Some(50)).unwrap());
    let mut new = old.clone();
    new["spec"]["targetCPUUtilizationPercentage"] = 60.into();
    update(v1, &mut new, Some(&old), "b", "", NOW);

    let applier = new.list("metadata.managedFields").iter().find(|entry| entry.text("manager") == "a").unwrap();

    assert!(!applier.has("fieldsV1.f:spec.f:metrics") && applier.has("fieldsV1.f:spec.f:maxReplicas"), "{applier}");
}

#[test]
fn a_manager_of_a_removed_version_is_dropped_without_a_conflict() {
    let mut stored = apply_target(None, "a", "v2", Some(50)).unwrap();
    stored["metadata"]["managedFields"][0]["apiVersion"] = "autoscaling/v2beta2".into();

    let stored = apply_target(Some(&stored), "b", "v2", Some(60)).unwrap();

    assert_eq!(target(&stored), 60);
    assert_eq!(stored.list("metadata.managedFields").len(), 1);
}
