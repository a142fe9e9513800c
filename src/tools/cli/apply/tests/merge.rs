use crate::apply::merge::shape;
use crate::apply::*;
use serde_json::{Value, json};

/// The patch for a Deployment's pod spec, when the live object equals the last applied one.
fn pod_spec_patch(last: &Value, desired: &Value) -> Value {
    let deployment_with = |spec: &Value| json!({"spec": {"template": {"spec": spec}}});
    let last = deployment_with(last);
    three_way(&last, &last, &deployment_with(desired), shape("apps", "v1", "Deployment"))["spec"]["template"]["spec"]
        .clone()
}

#[test]
fn removes_dropped_fields_and_keeps_the_rest() {
    let last = json!({"metadata": {"labels": {"a": "1", "b": "2"}}, "spec": {"replicas": 2, "paused": true}});
    let desired = json!({"metadata": {"labels": {"a": "3"}}, "spec": {"replicas": 2}});
    let expected = json!({"metadata": {"labels": {"a": "3", "b": null}}, "spec": {"replicas": 2, "paused": null}});
    let deployment = shape("apps", "v1", "Deployment");
    assert_eq!(three_way(&last, &last, &desired, deployment), expected);
    assert_eq!(three_way(&json!({}), &json!({}), &desired, deployment), desired);
}

#[test]
fn items_with_keys_are_removed_one_by_one() {
    let last = json!({"containers": [{"name": "a", "env": [{"name": "X", "value": "1"}]}, {"name": "b"}]});
    let desired = json!({"containers": [{"name": "a", "image": "i", "env": []}]});
    let expected = json!({"containers": [
        {"name": "a", "image": "i", "env": [{"$patch": "delete", "name": "X"}]},
        {"$patch": "delete", "name": "b"},
    ]});
    assert_eq!(pod_spec_patch(&last, &desired), expected);
    // A custom kind has no merge keys: lists are replaced.
    assert!(shape("example.com", "v1", "Deployment").is_none());
    assert_eq!(three_way(&last, &last, &desired, None), desired);
}

#[test]
fn ports_of_containers_and_of_services_have_their_own_keys() {
    let ports = |ports: Value| json!({ "spec": { "ports": ports } });
    let last = ports(json!([{"port": 1}]));
    let desired = ports(json!([{"port": 2}]));
    let service = three_way(&last, &last, &desired, shape("", "v1", "Service"));
    assert_eq!(service, ports(json!([{"port": 2}, {"$patch": "delete", "port": 1}])));
    let container = json!({"containers": [{"name": "a", "ports": [{"containerPort": 1}]}]});
    assert_eq!(pod_spec_patch(&container, &container), container);
    // Lists without a merge key are replaced whole.
    let args = |arg: &str| json!({"containers": [{"name": "a", "args": [arg]}]});
    assert_eq!(pod_spec_patch(&args("a"), &args("b")), args("b"));
}

#[test]
fn new_volume_source_replaces_old_one() {
    let last = json!({"volumes": [{"name": "v", "emptyDir": {}}]});
    let desired = json!({"volumes": [{"name": "v", "configMap": {"name": "c"}}]});
    let expected =
        json!({"volumes": [{"name": "v", "configMap": {"name": "c"}, "$retainKeys": ["configMap", "name"]}]});
    assert_eq!(pod_spec_patch(&last, &desired), sorted(expected));
    assert_eq!(pod_spec_patch(&desired, &desired), desired, "nothing changes");
}

fn sorted(mut value: Value) -> Value {
    value["volumes"][0]["$retainKeys"].as_array_mut().into_iter().for_each(|keys| keys.sort_by_key(Value::to_string));
    value
}

#[test]
fn changed_strategy_clears_old_fields() {
    let deployment_with = |strategy: &Value| json!({ "spec": { "strategy": strategy } });
    let patch = |last: &Value, live: &Value, desired: &Value| {
        let deployment = shape("apps", "v1", "Deployment");
        three_way(&deployment_with(last), &deployment_with(live), &deployment_with(desired), deployment)["spec"]["strategy"].clone()
    };

    let recreate = json!({"type": "Recreate"});
    // The server has added defaults.
    let live = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}});
    let expected = json!({"type": "Recreate", "$retainKeys": ["type"]});
    assert_eq!(patch(&Value::Null, &live, &recreate), expected);

    let explicit = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}});
    assert_eq!(patch(&explicit, &live, &recreate), expected);

    // Fields set by others stay while the manifest matches the live object.
    let rolling = json!({"type": "RollingUpdate"});
    assert_eq!(patch(&rolling, &live, &rolling), rolling);
}

#[test]
fn metadata_lists_merge_item_by_item() {
    let metadata = |finalizers: &[&str], owners: &[&str]| {
        let owners: Vec<Value> = owners.iter().map(|uid| json!({"uid": uid, "name": uid})).collect();
        json!({"metadata": {"finalizers": finalizers, "ownerReferences": owners}})
    };
    let last = metadata(&["a/a", "b/b"], &["x", "y"]);
    let desired = metadata(&["b/b"], &["y"]);
    let expected = json!({"metadata": {
        "$deleteFromPrimitiveList/finalizers": ["a/a"], "finalizers": ["b/b"],
        "ownerReferences": [{"uid": "y", "name": "y"}, {"$patch": "delete", "uid": "x"}],
    }});
    assert_eq!(three_way(&last, &last, &desired, shape("", "v1", "ConfigMap")), expected);
}

#[test]
fn one_port_for_two_protocols_can_be_applied_again_and_reduced() {
    let service = |ports: &[&Value]| json!({"spec": {"ports": ports}});
    let [udp, tcp] = ["UDP", "TCP"].map(|protocol| json!({"port": 53, "protocol": protocol}));
    let metrics = json!({"port": 9153});
    let last = service(&[&udp, &tcp]);
    let live = service(&[&udp, &tcp, &metrics]);

    let definitions = raftsman_resources::registry::definitions();
    let service_shape = shape("", "v1", "Service").unwrap();
    let applied = |desired: &Value| {
        let patch = three_way(&last, &live, desired, Some(service_shape));
        raftsman_apimachinery::patch::strategic(definitions, service_shape, &live, &patch).unwrap()
    };

    assert_eq!(applied(&last), live);
    assert_eq!(applied(&service(&[&tcp])), service(&[&tcp, &metrics]));
}
