//! DaemonSet strategy tests.

use super::{create, update, yaml};
use crate::kind::Subresource;
use raftsman_apimachinery::value::{At, set};
use serde_json::{Value, json};

const DAEMON_SET: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent, namespace: default}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec: {containers: [{name: c, image: 'agent:1'}]}
";

#[test]
fn daemon_set_defaults_and_template_generation() {
    let created = create(&yaml(DAEMON_SET)).unwrap();

    let mut spec = created["spec"].clone();
    spec.as_object_mut().unwrap().remove("template");
    assert_eq!(
        spec,
        json!({
            "revisionHistoryLimit": 10, "selector": { "matchLabels": { "app": "agent" } },
            "updateStrategy": { "type": "RollingUpdate", "rollingUpdate": { "maxSurge": 0, "maxUnavailable": 1 } },
        })
    );

    let generations = |object: &Value| {
        let template = &object["metadata"]["annotations"]["deprecated.daemonset.template.generation"];
        (object.int("metadata.generation").unwrap(), template.as_str().unwrap().to_owned())
    };
    assert_eq!(generations(&created), (1, "1".to_owned()));

    let mut changed = created.clone();
    set(&mut changed, "spec.minReadySeconds", 5);
    let changed = update(&changed, &created, None).unwrap();
    assert_eq!(generations(&changed), (2, "1".to_owned()));

    let mut image = changed.clone();
    set(&mut image, "spec.template.spec.containers", json!([{ "name": "c", "image": "agent:2" }]));
    set(&mut image, "metadata.annotations", json!({ "own": "x" }));
    let image = update(&image, &changed, None).unwrap();
    assert_eq!(generations(&image), (3, "2".to_owned()));
    assert_eq!(image["metadata"]["annotations"]["own"], "x");

    let mut status = image.clone();
    set(&mut status, "status.conditions", json!([{ "type": "StatusUpdate", "status": "True" }]));
    let status = update(&status, &image, Some(Subresource::Status)).unwrap();
    assert_eq!((generations(&status), status.list("status.conditions").len()), ((3, "2".to_owned()), 1));

    let mut invalid = image.clone();
    set(&mut invalid, "status.numberReady", -1);
    assert_eq!(update(&invalid, &image, Some(Subresource::Status)).unwrap_err()[0].field, "status.numberReady");
}

#[test]
fn invalid_daemon_sets_get_upstream_errors() {
    let rolling = |amounts: Value| json!({ "type": "RollingUpdate", "rollingUpdate": amounts });

    for (path, value, expected) in [
        (
            "spec.updateStrategy",
            rolling(json!({ "maxUnavailable": 1, "maxSurge": 1 })),
            "spec.updateStrategy.rollingUpdate.maxSurge: Invalid value: 1: may not be set when maxUnavailable is non-zero",
        ),
        (
            "spec.updateStrategy",
            rolling(json!({ "maxUnavailable": 0, "maxSurge": "0%" })),
            "spec.updateStrategy.rollingUpdate.maxUnavailable: Required value: cannot be 0 when maxSurge is 0",
        ),
        (
            "spec.updateStrategy",
            rolling(json!({ "maxUnavailable": "101%" })),
            "spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value: \"101%\": must not be greater than 100%",
        ),
        (
            "spec.template.spec.restartPolicy",
            json!("Never"),
            "spec.template.spec.restartPolicy: Unsupported value: \"Never\": supported values: \"Always\"",
        ),
        ("spec.selector", json!({}), "spec.selector: Invalid value: {}: empty selector is invalid for daemonset"),
    ] {
        let mut object = yaml(DAEMON_SET);
        set(&mut object, path, value);

        let causes = create(&object).unwrap_err();
        let messages: Vec<String> = causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
        assert_eq!(messages, [expected]);
    }
}
