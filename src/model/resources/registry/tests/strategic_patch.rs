use crate::registry;
use raftsman_apimachinery::patch::{PatchError, strategic};
use serde_json::{Value, json};

fn apply(kind: &str, object: &Value, patch: &Value) -> Result<Value, PatchError> {
    let definitions = registry::definitions();
    strategic(definitions, definitions.by_name(kind).unwrap(), object, patch)
}

const POD: &str = "io.k8s.api.core.v1.Pod";
const SERVICE: &str = "io.k8s.api.core.v1.Service";
const DEPLOYMENT: &str = "io.k8s.api.apps.v1.Deployment";

#[track_caller]
fn check(kind: &str, object: Value, patch: Value, expected: Value) {
    assert_eq!(apply(kind, &object, &patch).unwrap(), expected);
}

#[test]
fn containers_merge_by_name() {
    check(
        POD,
        json!({ "spec": { "containers": [{ "name": "a", "image": "1", "tty": true }, { "name": "b", "image": "2" }] } }),
        json!({ "spec": { "containers": [{ "name": "a", "image": "3" }, { "name": "c", "image": "4" }] } }),
        json!({ "spec": { "containers": [
            { "name": "a", "image": "3", "tty": true }, { "name": "c", "image": "4" }, { "name": "b", "image": "2" },
        ] } }),
    );
}

#[test]
fn items_are_deleted_by_directive() {
    check(
        POD,
        json!({ "spec": { "containers": [{ "name": "a", "image": "1" }, { "name": "b", "image": "2" }] } }),
        json!({ "spec": { "containers": [{ "name": "a", "$patch": "delete" }] } }),
        json!({ "spec": { "containers": [{ "name": "b", "image": "2" }] } }),
    );
}

#[test]
fn a_list_is_replaced_by_directive() {
    check(
        POD,
        json!({ "spec": { "containers": [{ "name": "a", "image": "1" }] } }),
        json!({ "spec": { "containers": [{ "$patch": "replace" }, { "name": "z", "image": "9" }] } }),
        json!({ "spec": { "containers": [{ "name": "z", "image": "9" }] } }),
    );
}

#[test]
fn maps_are_merged_replaced_and_deleted() {
    let object = json!({ "metadata": { "labels": { "a": "1", "b": "2" }, "annotations": { "x": "y" } } });

    check(
        POD,
        object.clone(),
        json!({ "metadata": { "labels": { "a": null, "c": "3" } } }),
        json!({ "metadata": { "labels": { "b": "2", "c": "3" }, "annotations": { "x": "y" } } }),
    );

    check(
        POD,
        object.clone(),
        json!({ "metadata": { "labels": { "$patch": "replace", "c": "3" } } }),
        json!({ "metadata": { "labels": { "c": "3" }, "annotations": { "x": "y" } } }),
    );

    check(
        POD,
        object,
        json!({ "metadata": { "labels": { "$patch": "delete" } } }),
        json!({ "metadata": { "labels": {}, "annotations": { "x": "y" } } }),
    );
}

#[test]
fn a_new_list_of_scalars_keeps_its_duplicates() {
    let patch = json!({ "metadata": { "finalizers": ["a/a", "a/a"] } });
    check(POD, json!({ "metadata": {} }), patch.clone(), patch);
}

#[test]
fn nulls_stay_in_a_new_item_of_an_existing_list() {
    let container = json!({ "name": "b", "resources": { "limits": { "cpu": null } } });
    check(
        POD,
        json!({ "spec": { "containers": [{ "name": "a" }] } }),
        json!({ "spec": { "containers": [container], "initContainers": [container] } }),
        json!({ "spec": {
            "containers": [container, { "name": "a" }],
            "initContainers": [{ "name": "b", "resources": { "limits": {} } }],
        } }),
    );
}

#[test]
fn atomic_lists_are_replaced_and_scalar_lists_merged() {
    check(
        POD,
        json!({ "metadata": { "finalizers": ["a/a"] }, "spec": { "tolerations": [{ "key": "x" }] } }),
        json!({ "metadata": { "finalizers": ["b/b", "a/a"] }, "spec": { "tolerations": [{ "key": "y" }] } }),
        json!({ "metadata": { "finalizers": ["b/b", "a/a"] }, "spec": { "tolerations": [{ "key": "y" }] } }),
    );
    check(
        POD,
        json!({ "metadata": { "finalizers": ["a/a", "b/b"] } }),
        json!({ "metadata": { "$deleteFromPrimitiveList/finalizers": ["a/a"] } }),
        json!({ "metadata": { "finalizers": ["b/b"] } }),
    );
}

#[test]
fn volumes_keep_only_the_keys_they_retain() {
    check(
        POD,
        json!({ "spec": { "volumes": [{ "name": "v", "emptyDir": {} }] } }),
        json!({ "spec": { "volumes": [{ "name": "v", "hostPath": { "path": "/x" }, "$retainKeys": ["name", "hostPath"] }] } }),
        json!({ "spec": { "volumes": [{ "name": "v", "hostPath": { "path": "/x" } }] } }),
    );
    check(
        DEPLOYMENT,
        json!({ "spec": { "strategy": { "type": "RollingUpdate", "rollingUpdate": { "maxSurge": 1 } } } }),
        json!({ "spec": { "strategy": { "type": "Recreate", "rollingUpdate": null, "$retainKeys": ["type"] } } }),
        json!({ "spec": { "strategy": { "type": "Recreate" } } }),
    );
}

#[test]
fn element_order_leaves_unlisted_items_in_place() {
    check(
        POD,
        json!({ "spec": { "containers": [{ "name": "a" }, { "name": "sidecar" }, { "name": "b" }] } }),
        json!({ "spec": {
            "$setElementOrder/containers": [{ "name": "b" }, { "name": "c" }, { "name": "a" }],
            "containers": [{ "name": "c" }],
        } }),
        json!({ "spec": { "containers": [{ "name": "sidecar" }, { "name": "b" }, { "name": "c" }, { "name": "a" }] } }),
    );

    check(
        POD,
        json!({ "metadata": { "finalizers": ["a/a", "x/x", "b/b"] } }),
        json!({ "metadata": { "$setElementOrder/finalizers": ["b/b", "a/a"] } }),
        json!({ "metadata": { "finalizers": ["x/x", "b/b", "a/a"] } }),
    );

    let out_of_order = json!({ "spec": {
        "$setElementOrder/containers": [{ "name": "a" }, { "name": "b" }], "containers": [{ "name": "b" }, { "name": "a" }],
    } });
    let error = apply(POD, &json!({}), &out_of_order).unwrap_err();
    assert!(error.message.contains("does not match $setElementOrder/containers"), "{error}");
}

#[test]
fn deleting_and_adding_an_item_replaces_it() {
    check(
        POD,
        json!({ "spec": { "containers": [{ "name": "a", "image": "1", "tty": true }] } }),
        json!({ "spec": { "containers": [{ "name": "a", "image": "2" }, { "name": "a", "$patch": "delete" }] } }),
        json!({ "spec": { "containers": [{ "name": "a", "image": "2" }] } }),
    );
}

#[test]
fn service_ports_merge_by_port() {
    check(
        SERVICE,
        json!({ "spec": { "selector": { "a": "1" }, "ports": [{ "port": 80, "nodePort": 30001 }] } }),
        json!({ "spec": { "selector": { "b": "2" }, "ports": [{ "port": 80, "name": "http" }, { "port": 443, "name": "tls" }] } }),
        json!({ "spec": { "selector": { "a": "1", "b": "2" }, "ports": [
            { "port": 80, "nodePort": 30001, "name": "http" }, { "port": 443, "name": "tls" },
        ] } }),
    );
}

#[test]
fn rejects_malformed_patches() {
    let object = json!({ "spec": { "containers": [{ "name": "a" }] } });

    for (patch, message) in [
        (json!({ "spec": { "containers": [{ "image": "x" }] } }), "does not contain declared merge key: name"),
        (json!({ "spec": { "containers": ["x"] } }), "must hold objects only"),
        (json!({ "spec": { "$patch": "dance" } }), "unknown patch type found: dance"),
        (json!({ "spec": { "$retainKeys": ["a"], "hostname": "x" } }), "hostname is missing"),
        (json!([]), "cannot unmarshal array into Go value"),
    ] {
        let error = apply(POD, &object, &patch).unwrap_err();
        assert!(error.message.contains(message), "{error}");
        assert_eq!(error.code, 400);
    }
}

#[test]
fn other_dollar_keys_are_data() {
    let class = json!({ "spec": { "config": [{ "opaque": { "driver": "d", "parameters": { "$schema": "s" } } }] } });
    check("io.k8s.api.resource.v1.DeviceClass", json!({}), class.clone(), class);
}

#[test]
fn new_list_keeps_items_that_share_a_merge_key() {
    let ports = json!([{ "containerPort": 53, "protocol": "UDP" }, { "containerPort": 53, "protocol": "TCP" }]);
    let pod = json!({ "spec": { "containers": [{ "name": "dns", "ports": ports }] } });

    check(POD, json!({ "spec": { "containers": [{ "name": "dns" }] } }), pod.clone(), pod);
}

#[test]
fn selector_of_a_disruption_budget_is_replaced() {
    let budget = |label: &str| json!({ "spec": { "selector": { "matchLabels": { label: "a" } } } });

    check("io.k8s.api.policy.v1.PodDisruptionBudget", budget("old"), budget("new"), budget("new"));
}
