//! Property tests: arbitrary manifests yield validation errors, never a panic, and accepted objects are stable under
//! decoding and no-op updates.

use super::{NOW, pods::POD, services::SERVICE, workloads::DEPLOYMENT, yaml};
use crate::kind::{RequestTime, Strategy};
use crate::{managed_fields, meta_validation, registry};
use proptest::prelude::*;
use proptest::strategy::Strategy as _;
use raftsman_apimachinery::patch;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};

fn manifests() -> Vec<Value> {
    vec![
        yaml(POD),
        yaml(SERVICE),
        yaml(DEPLOYMENT),
        json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n" },
            "spec": { "taints": [{ "key": "a", "effect": "NoSchedule" }] },
            "status": { "capacity": { "cpu": "1" }, "conditions": [{ "type": "Ready", "status": "True" }] } }),
        json!({ "apiVersion": "v1", "kind": "Endpoints", "metadata": { "name": "e", "namespace": "d" },
            "subsets": [{ "addresses": [{ "ip": "10.0.0.1" }], "ports": [{ "port": 80 }] }] }),
        json!({ "apiVersion": "v1", "kind": "Event", "metadata": { "name": "e", "namespace": "d" },
            "involvedObject": { "kind": "Pod", "namespace": "d" }, "series": { "count": 1 }, "firstTimestamp": NOW }),
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "s", "namespace": "d" }, "data": { "a": "eA==" }, "stringData": { "b": "c" } }),
    ]
}

fn any_value() -> impl proptest::strategy::Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        (-5..5_i32).prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        ".{0,12}".prop_map(Value::from),
        "[a-z0-9.%:/-]{0,6}".prop_map(Value::from),
        Just(json!([])),
        Just(json!({})),
        Just(json!([null])),
        Just(json!([{}])),
        Just(json!({ "a": null, "name": "x", "$patch": "delete" })),
        Just(json!([{ "name": "c" }, { "name": "c", "image": "i" }])),
    ]
}

/// Replaces the node at `position`, counting in depth-first order.
fn replace(value: &mut Value, position: &mut usize, new: &Value) {
    if *position == 0 {
        *position = usize::MAX;
        *value = new.clone();
        return;
    }
    *position -= 1;
    match value {
        Value::Object(map) => map.values_mut().for_each(|value| replace_once(value, position, new)),
        Value::Array(items) => items.iter_mut().for_each(|value| replace_once(value, position, new)),
        _ => {}
    }
}

fn replace_once(value: &mut Value, position: &mut usize, new: &Value) {
    if *position != usize::MAX {
        replace(value, position, new);
    }
}

fn check_strategy(strategy: &dyn Strategy, manifest: &Value) -> Result<(), TestCaseError> {
    let Ok(decoded) = strategy.decode(manifest.clone()) else {
        return Ok(());
    };

    let mut object = decoded.object;
    strategy.default(&mut object);
    strategy.prepare_create(&mut object, &RequestTime { now: NOW.to_owned() });

    let _ = meta_validation::validate(&object, strategy.info());
    for cause in strategy.validate(&object) {
        prop_assert!(
            cause.reason != "FieldValueTypeInvalid",
            "the typed decoder rejects what the shape accepts: {:?}",
            cause
        );
    }

    let again = strategy.decode(object.clone()).unwrap();
    prop_assert_eq!(&again.object, &object, "decoding a defaulted object must not change it");
    prop_assert!(again.unknown.is_empty());

    prop_assert_eq!(strategy.cells(&object, NOW).len(), strategy.columns().len());
    let _ = (strategy.fields(&object), strategy.index(&object), strategy.deletion_grace(&object));

    managed_fields::update(strategy, &mut object, None, "m", "", NOW);
    let mut new = object.clone();
    strategy.prepare_update(&mut new, &object, None);
    managed_fields::update(strategy, &mut new, Some(&object), "n", "", NOW);
    prop_assert_eq!(&new, &object, "a no-op update must not change the object");
    let causes = strategy.validate_update(&new, &object, None);
    prop_assert!(causes.is_empty(), "{causes:?}");

    Ok(())
}

proptest! {
    #[test]
    fn manifests_with_one_random_value(which in 0..7_usize, mut position in 1..60_usize, new in any_value()) {
        let mut manifest = manifests().swap_remove(which);
        let api = manifest.text("apiVersion").to_owned();
        let (group, version) = api.split_once('/').unwrap_or(("", &api));
        let strategy = &**registry::by_kind(group, version, manifest.text("kind")).unwrap();
        replace(&mut manifest, &mut position, &new);
        check_strategy(strategy, &manifest)?;
    }

    #[test]
    fn patches_with_one_random_value(which in 0..7_usize, mut position in 0..60_usize, new in any_value()) {
        let object = manifests().swap_remove(which);
        let api = object.text("apiVersion").to_owned();
        let (group, version) = api.split_once('/').unwrap_or(("", &api));
        let strategy = &**registry::by_kind(group, version, object.text("kind")).unwrap();

        let mut change = object.clone();
        replace(&mut change, &mut position, &new);

        let shape = registry::shape(strategy.info());
        let _ = patch::json(&object, &change);
        let _ = patch::merge(&object, &change);
        if let Ok(patched) = patch::strategic(registry::definitions(), shape, &object, &change) {
            check_strategy(strategy, &patched)?;
        }

        let options = managed_fields::ApplyOptions { manager: "m", subresource: "", force: true, now: NOW };
        let _ = managed_fields::validate_config(strategy, &change);
        let _ = managed_fields::apply(strategy, Some(&object), &change, &options);
    }
}
