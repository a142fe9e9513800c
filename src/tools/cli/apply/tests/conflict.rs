use crate::apply::conflict::conflicts;
use crate::apply::merge::shape;
use serde_json::{Value, json};

fn deployment_conflicts(last: &Value, live: &Value, desired: &Value) -> Vec<String> {
    let [last, live, desired] = [last, live, desired].map(|spec| json!({ "spec": spec }));
    conflicts(&last, &live, &desired, shape("apps", "v1", "Deployment"))
}

#[test]
fn field_changed_by_both_is_conflict() {
    let replicas = |count: u32| json!({ "replicas": count });
    for (last, live, desired, conflict) in [
        // No conflict: only the manifest changed it, both agree, or nothing changed.
        (1, 1, 2, false),
        (1, 2, 2, false),
        (1, 1, 1, false),
        (1, 5, 2, true),
        // The manifest would revert another client's change.
        (1, 5, 1, true),
    ] {
        let actual = deployment_conflicts(&replicas(last), &replicas(live), &replicas(desired));
        assert_eq!(actual, if conflict { vec!["spec.replicas"] } else { vec![] }, "{last} {live} {desired}");
    }

    let none = json!({});
    assert_eq!(
        deployment_conflicts(&none, &replicas(5), &replicas(2)),
        ["spec.replicas"],
        "another client set it first"
    );
    assert_eq!(deployment_conflicts(&replicas(1), &replicas(5), &none), ["spec.replicas"], "it would be removed");
    assert_eq!(deployment_conflicts(&replicas(1), &none, &replicas(1)), ["spec.replicas"], "another client removed it");
    assert!(
        deployment_conflicts(&replicas(1), &none, &none).is_empty()
            && deployment_conflicts(&none, &none, &replicas(1)).is_empty()
    );
}

#[test]
fn server_defaults_are_not_conflicts() {
    let pods = |containers: Value| json!({"template": {"spec": {"containers": containers}}});
    let last =
        pods(json!([{"name": "a", "image": "i:1", "args": ["x"], "livenessProbe": {"exec": {"command": ["y"]}}}]));
    let live = pods(json!([{
        "name": "a", "image": "i:1", "args": ["x"], "imagePullPolicy": "Always",
        "livenessProbe": {"exec": {"command": ["y"]}, "periodSeconds": 10},
    }]));
    let desired = pods(json!([{"name": "a", "image": "i:2", "args": ["z"]}, {"name": "b"}]));
    assert!(deployment_conflicts(&last, &live, &desired).is_empty());

    let changed = pods(json!([{"name": "a", "image": "i:3", "args": ["x", "w"]}, {"name": "c"}]));
    let path = "spec.template.spec.containers[name=a]";

    let limits = |cpu: Value| pods(json!([{"name": "a", "resources": {"limits": {"cpu": cpu}}}]));
    let [milli, one, two] = [json!("1000m"), json!("1"), json!(2)].map(limits);
    assert!(
        deployment_conflicts(&milli, &one, &milli).is_empty() && deployment_conflicts(&milli, &one, &two).is_empty()
    );
    assert_eq!(deployment_conflicts(&milli, &two, &milli).len(), 1, "the quantities differ");

    // The probe is absent from both.
    assert_eq!(deployment_conflicts(&last, &changed, &desired), [format!("{path}.args"), format!("{path}.image")]);
}

#[test]
fn unkeyed_lists_compare_whole_and_sets_merge() {
    let rules = |verbs: &[&str]| json!({"rules": [{"verbs": verbs}]});
    let defaulted = json!({"rules": [{"verbs": ["get"], "added": true}]});
    let rule_conflicts = |live: &Value, desired: &Value| conflicts(&rules(&["get"]), live, desired, None);
    assert!(rule_conflicts(&defaulted, &rules(&["list"])).is_empty());
    assert_eq!(rule_conflicts(&rules(&["get", "watch"]), &rules(&["list"])), ["rules"]);

    let finalizers = |names: &[&str]| json!({"metadata": {"finalizers": names}});
    let last = finalizers(&["a/a"]);
    let live = finalizers(&["b/b"]);
    let desired = finalizers(&["c/c"]);
    assert!(conflicts(&last, &live, &desired, shape("", "v1", "ConfigMap")).is_empty());
}

#[test]
fn ignores_last_applied_annotation_and_null_fields() {
    let object = |last_applied: &str, created: Value| {
        let annotations = json!({ crate::apply::LAST_APPLIED: last_applied });
        json!({"metadata": {"annotations": annotations, "creationTimestamp": created}})
    };
    let live = object("old", json!("2026-01-01T00:00:00Z"));
    let desired = object("new", Value::Null);
    assert!(conflicts(&json!({}), &live, &desired, shape("", "v1", "ConfigMap")).is_empty());
}
