//! Tests of the pod's `resize` subresource.

use super::pods::POD;
use super::{create, update, yaml};
use crate::kind::Subresource;
use serde_json::{Value, json};

fn with_spec(spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "default"}, "spec": spec})
}

/// The resized pod, or the errors one a line.
fn resize(old: &Value, field: &str, value: Value) -> Result<Value, String> {
    let mut new = old.clone();
    new["spec"][field] = value;
    update(&new, old, Some(Subresource::Resize)).map_err(|causes| {
        causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect::<Vec<_>>().join("\n")
    })
}

#[test]
fn resize_changes_only_resources() {
    let mut pod = yaml(POD);
    pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "100m"}, "limits": {"cpu": "1"}});
    let old = create(&pod).unwrap();

    let resized = |resources: serde_json::Value| {
        let mut new = old.clone();
        new["spec"]["containers"][0]["resources"] = resources;
        new["spec"]["containers"][0]["image"] = "other".into();
        update(&new, &old, Some(Subresource::Resize))
    };

    let grown = resized(json!({"requests": {"cpu": "200m"}, "limits": {"cpu": "1"}})).unwrap();
    let container = &grown["spec"]["containers"][0];
    assert_eq!(
        (&container["resources"]["requests"]["cpu"], &grown["metadata"]["generation"]),
        (&json!("200m"), &json!(2))
    );
    assert_eq!(container["image"], old["spec"]["containers"][0]["image"]);

    let errors = |resources| {
        resized(resources)
            .unwrap_err()
            .iter()
            .map(|cause| format!("{}: {}", cause.field, cause.message))
            .collect::<Vec<_>>()
            .join("\n")
    };

    assert!(errors(json!({})).contains("Pod QOS Class may not change as a result of resizing"));
    let without = errors(json!({"requests": {"cpu": "100m"}}));
    assert!(
        without.contains("spec.containers[0].resources.limits: Forbidden: resource limits cannot be removed"),
        "{without}"
    );
}

#[test]
fn pod_level_resources_are_resized_by_the_rules_of_containers() {
    let sized = |cpu: &str| json!({"requests": {"cpu": cpu}, "limits": {"cpu": "2"}});
    let containers = json!([{"name": "c", "image": "i", "resources": {"requests": {"cpu": "100m"}}}]);
    let old = create(&with_spec(json!({"containers": containers, "resources": sized("500m")}))).unwrap();
    let grown = resize(&old, "resources", sized("1")).unwrap();
    assert_eq!((&grown["spec"]["resources"], &grown["metadata"]["generation"]), (&sized("1"), &json!(2)));
    let error = |resources: Value| resize(&old, "resources", resources).unwrap_err();
    assert!(error(sized("50m")).contains("aggregate container requests of 100m"));
    assert!(error(Value::Null).contains("spec.resources: Forbidden: pod-level resources cannot be removed"));
    let both = json!({"cpu": "2", "memory": "1Gi"});
    assert!(error(json!({"requests": both, "limits": both})).contains("Pod QOS Class may not change"));
}

#[test]
fn resize_cannot_add_remove_or_reorder_containers() {
    let named = |names: &[&str]| -> Value { names.iter().map(|name| json!({"name": name, "image": "i"})).collect() };
    let old = create(&with_spec(json!({"containers": named(&["a", "b"])}))).unwrap();
    let error = |field: &str, names: &[&str]| resize(&old, field, named(names)).unwrap_err();
    let renamed = "spec.containers[1].name: Forbidden: containers may not be renamed or reordered on resize";
    assert_eq!(error("containers", &["a", "c"]), renamed);
    assert!(error("containers", &["b", "a"]).ends_with(renamed));
    assert!(error("containers", &["a"]).contains("containers may not be added or removed"));
    assert!(error("initContainers", &["i"]).contains("initContainers may not be added or removed"));
}

#[test]
fn mirror_pod_is_not_resized() {
    let mut old = create(&with_spec(json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]}))).unwrap();
    old["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
    let error = resize(&old, "resources", json!({"requests": {"cpu": "1"}})).unwrap_err();
    assert_eq!(error, "[]: Forbidden: static pods cannot be resized");
}

#[test]
fn resize_cannot_change_the_resize_policy() {
    let old = create(&with_spec(json!({"containers": [{"name": "c", "image": "i"}]}))).unwrap();

    let policy = json!({"resourceName": "cpu", "restartPolicy": "RestartContainer"});
    let error = resize(&old, "containers", json!([{"name": "c", "image": "i", "resizePolicy": [policy]}])).unwrap_err();
    assert_eq!(error, "spec: Forbidden: only cpu and memory resources are mutable");
}
