//! CronJob strategy tests.

use super::{create, update, yaml};
use raftsman_apimachinery::value::{At, set};
use serde_json::{Value, json};

const CRON: &str = "
apiVersion: batch/v1
kind: CronJob
metadata: {name: report, namespace: default}
spec:
  schedule: '*/5 * * * *'
  jobTemplate:
    spec:
      template:
        spec: {restartPolicy: OnFailure, containers: [{name: c, image: 'report:1'}]}
";

#[test]
fn cron_job_gets_upstream_defaults() {
    let created = create(&yaml(CRON)).unwrap();

    let mut spec = created["spec"].clone();
    let template = spec.as_object_mut().unwrap().remove("jobTemplate").unwrap();
    assert_eq!(
        spec,
        json!({
            "schedule": "*/5 * * * *", "concurrencyPolicy": "Allow", "suspend": false, "successfulJobsHistoryLimit": 3,
            "failedJobsHistoryLimit": 1,
        })
    );
    assert_eq!(template["spec"].as_object().unwrap().len(), 1, "jobs are defaulted only when they are created");
    assert_eq!(template.text("spec.template.spec.dnsPolicy"), "ClusterFirst");

    let mut changed = created.clone();
    set(&mut changed, "spec.suspend", true);
    assert_eq!(update(&changed, &created, None).unwrap()["metadata"]["generation"], 2);
}

#[test]
fn invalid_cron_jobs_get_upstream_errors() {
    for (path, value, expected) in [
        ("spec.schedule", json!(""), "spec.schedule: Required value"),
        (
            "spec.schedule",
            json!("61 * * * *"),
            "spec.schedule: Invalid value: \"61 * * * *\": end of range (61) above maximum (59): 61",
        ),
        (
            "spec.schedule",
            json!("TZ=UTC * * * * *"),
            "spec.schedule: Invalid value: \"TZ=UTC * * * * *\": cannot use TZ or CRON_TZ in schedule, use timeZone field instead",
        ),
        (
            "spec.timeZone",
            json!("Mars/Base"),
            "spec.timeZone: Invalid value: \"Mars/Base\": unknown time zone Mars/Base",
        ),
        ("spec.timeZone", json!(""), "spec.timeZone: Invalid value: \"\": timeZone must be nil or non-empty string"),
        (
            "spec.concurrencyPolicy",
            json!("Never"),
            "spec.concurrencyPolicy: Unsupported value: \"Never\": supported values: \"Allow\", \"Forbid\", \"Replace\"",
        ),
        (
            "spec.jobTemplate.spec.template.spec.restartPolicy",
            Value::Null,
            "spec.jobTemplate.spec.template.spec.restartPolicy: Required value: valid values: \"OnFailure\", \"Never\"",
        ),
        (
            "spec.jobTemplate.spec.selector",
            json!({ "matchLabels": { "a": "b" } }),
            "spec.jobTemplate.spec.selector: Invalid value: {\"matchLabels\":{\"a\":\"b\"}}: `selector` will be auto-generated",
        ),
        (
            "metadata.name",
            json!("a".repeat(53)),
            &format!("metadata.name: Invalid value: \"{}\": must be no more than 52 characters", "a".repeat(53)),
        ),
    ] {
        let mut object = yaml(CRON);
        set(&mut object, path, value);

        let causes = create(&object).unwrap_err();
        let messages: Vec<String> = causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
        assert_eq!(messages, [expected]);
    }
}
