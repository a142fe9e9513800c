//! StatefulSet, Job, PersistentVolumeClaim and PersistentVolume strategy tests.

use super::{assert_rejected, create, update, yaml};
use crate::kind::Subresource;
use raftsman_apimachinery::value::{At, set};
use serde_json::{Value, json};

const STATEFUL_SET: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: default}
spec:
  serviceName: peers
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: c, image: 'db:1'}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";

#[test]
fn stateful_set_defaults_and_mutable_fields() {
    let created = create(&yaml(STATEFUL_SET)).unwrap();

    let mut spec = created["spec"].clone();
    spec.as_object_mut().unwrap().remove("template");
    assert_eq!(
        spec,
        json!({
            "podManagementPolicy": "OrderedReady", "replicas": 1, "revisionHistoryLimit": 10, "serviceName": "peers",
            "selector": { "matchLabels": { "app": "db" } },
            "persistentVolumeClaimRetentionPolicy": { "whenDeleted": "Retain", "whenScaled": "Retain" },
            "updateStrategy": { "type": "RollingUpdate", "rollingUpdate": { "partition": 0 } },
            "volumeClaimTemplates": [{
                "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": "data" },
                "spec": {
                    "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } },
                    "volumeMode": "Filesystem",
                },
                "status": { "phase": "Pending" },
            }],
        })
    );

    for (path, value, allowed) in [
        ("spec.replicas", json!(3), true),
        ("spec.ordinals", json!({ "start": 2 }), true),
        ("spec.updateStrategy", json!({ "type": "OnDelete" }), true),
        ("spec.minReadySeconds", json!(5), true),
        ("spec.persistentVolumeClaimRetentionPolicy.whenScaled", json!("Delete"), true),
        ("spec.serviceName", json!("other"), false),
        ("spec.podManagementPolicy", json!("Parallel"), false),
        ("spec.volumeClaimTemplates", json!([]), false),
    ] {
        let mut changed = created.clone();
        set(&mut changed, path, value);

        let result = update(&changed, &created, None);
        assert_eq!(result.is_ok(), allowed, "{path}: {result:?}");
        if let Err(causes) = result {
            assert!(causes[0].message.starts_with("Forbidden: updates to statefulset spec for fields other than"));
        }
    }
}

#[test]
fn the_status_of_a_claim_template_is_immutable() {
    let stored = create(&yaml(STATEFUL_SET)).unwrap();
    let mut manifest = stored.clone();
    manifest["spec"]["volumeClaimTemplates"][0]["status"] = json!({ "phase": "Bound" });

    assert_eq!(update(&manifest, &stored, None).unwrap_err()[0].field, "spec");
}

#[test]
fn invalid_stateful_sets_get_upstream_errors() {
    let with = |path: &str, value: Value| {
        let mut set_ = yaml(STATEFUL_SET);
        set(&mut set_, path, value);
        create(&set_)
            .unwrap_err()
            .into_iter()
            .map(|cause| format!("{}: {}", cause.field, cause.message))
            .collect::<Vec<_>>()
    };

    assert_eq!(
        with("spec.podManagementPolicy", json!("Random")),
        ["spec.podManagementPolicy: Invalid value: \"Random\": must be 'OrderedReady' or 'Parallel'"]
    );
    assert_eq!(
        with("spec.updateStrategy", json!({ "type": "OnDelete", "rollingUpdate": { "partition": 1 } })),
        [
            "spec.updateStrategy.rollingUpdate: Invalid value: {\"partition\":1}: only allowed for updateStrategy 'RollingUpdate'"
        ]
    );
    assert_eq!(
        with("spec.persistentVolumeClaimRetentionPolicy", json!({ "whenDeleted": "Never" })),
        [
            "spec.persistentVolumeClaimRetentionPolicy.whenDeleted: Unsupported value: \"Never\": supported values: \"Delete\", \"Retain\""
        ]
    );
    assert_eq!(
        with("spec.ordinals", json!({ "start": -1 })),
        ["spec.ordinals.start: Invalid value: -1: must be greater than or equal to 0"]
    );
}

fn job(spec: &str) -> Value {
    let text = format!(
        "{{apiVersion: batch/v1, kind: Job, metadata: {{name: sum, namespace: default, uid: u1}}, spec: {{{spec} template: {{spec: {{restartPolicy: Never, containers: [{{name: c, image: x}}]}}}}}}}}"
    );
    yaml(&text)
}

#[test]
fn job_gets_upstream_defaults_and_generated_selector() {
    let created = create(&job("")).unwrap();

    let mut spec = created["spec"].clone();
    spec.as_object_mut().unwrap().remove("template");
    assert_eq!(
        spec,
        json!({
            "backoffLimit": 6, "completionMode": "NonIndexed", "completions": 1, "manualSelector": false, "parallelism": 1,
            "podReplacementPolicy": "TerminatingOrFailed", "suspend": false,
            "selector": { "matchLabels": { "batch.kubernetes.io/controller-uid": "u1" } },
        })
    );

    let labels = json!({
        "batch.kubernetes.io/controller-uid": "u1", "controller-uid": "u1", "batch.kubernetes.io/job-name": "sum",
        "job-name": "sum",
    });
    assert_eq!(created.at("spec.template.metadata.labels"), &labels);
    assert_eq!(created.at("metadata.labels"), &labels);

    assert!(!create(&job("parallelism: 2,")).unwrap().has("spec.completions"), "a work queue");
    let per_index = create(&job("completionMode: Indexed, completions: 2, backoffLimitPerIndex: 1,")).unwrap();
    assert_eq!(per_index.int("spec.backoffLimit"), Some(i32::MAX.into()));
}

#[test]
fn invalid_jobs_get_upstream_errors() {
    for (spec, expected) in [
        (
            "completionMode: Indexed, parallelism: 1,",
            "spec.completions: Required value: when completion mode is Indexed",
        ),
        ("completions: -1,", "spec.completions: Invalid value: -1: must be greater than or equal to 0"),
        ("backoffLimitPerIndex: 1,", "spec.backoffLimitPerIndex: Invalid value: 1: requires indexed completion mode"),
        (
            "completionMode: Sorted,",
            "spec.completionMode: Unsupported value: \"Sorted\": supported values: \"Indexed\", \"NonIndexed\"",
        ),
        ("selector: {matchLabels: {a: b}},", "spec.selector: Invalid value:"),
        (
            "podReplacementPolicy: TerminatingOrFailed, podFailurePolicy: {rules: [{action: Ignore, onPodConditions: [{type: X}]}]},",
            "spec.podReplacementPolicy: Unsupported value: \"TerminatingOrFailed\": supported values: \"Failed\"",
        ),
        (
            "podFailurePolicy: {rules: [{action: FailIndex, onExitCodes: {operator: In, values: [1]}}]},",
            "spec.podFailurePolicy.rules[0].action: Invalid value: \"FailIndex\": requires the backoffLimitPerIndex to be set",
        ),
        (
            "podFailurePolicy: {rules: [{action: Count, onExitCodes: {containerName: d, operator: In, values: [1]}}]},",
            "spec.podFailurePolicy.rules[0].onExitCodes.containerName: Invalid value: \"d\": must be one of",
        ),
        (
            "podFailurePolicy: {rules: [{action: Count, onExitCodes: {operator: In, values: [2, 1]}}]},",
            "spec.podFailurePolicy.rules[0].onExitCodes.values: Invalid value: [2,1]: must be ordered",
        ),
        (
            "completionMode: Indexed, completions: 3, successPolicy: {rules: [{succeededIndexes: '2-4'}]},",
            "spec.successPolicy.rules[0].succeededIndexes: Invalid value: \"2-4\": error parsing",
        ),
        (
            "completionMode: Indexed, completions: 3, successPolicy: {rules: [{succeededIndexes: '0,1', succeededCount: 3}]},",
            "spec.successPolicy.rules[0].succeededCount: Invalid value: 3: must be less than or equal to 2",
        ),
    ] {
        let causes = create(&job(spec)).unwrap_err();
        let messages: Vec<String> = causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
        assert!(messages.iter().any(|message| message.starts_with(expected)), "{spec}\n{messages:#?}\n{expected}");
    }

    assert_rejected(
        "{apiVersion: batch/v1, kind: Job, metadata: {name: j, namespace: default}, spec: {template: {spec: {containers: [{name: c, image: x}]}}}}",
        &["spec.template.spec.restartPolicy: Required value: valid values: \"OnFailure\", \"Never\""],
    );
}

#[test]
fn job_spec_is_mostly_immutable() {
    let created = create(&job("completionMode: Indexed, completions: 3, parallelism: 3,")).unwrap();

    for (changes, allowed) in [
        (vec![("spec.parallelism", json!(1))], true),
        (vec![("spec.completions", json!(5))], false),
        (vec![("spec.completions", json!(5)), ("spec.parallelism", json!(5))], true),
        (vec![("spec.suspend", json!(true))], true),
        (vec![("spec.completionMode", json!("NonIndexed"))], false),
        (vec![("spec.template.spec.nodeSelector", json!({ "a": "b" }))], false),
    ] {
        let mut changed = created.clone();
        changes.iter().for_each(|(path, value)| set(&mut changed, path, value.clone()));
        assert_eq!(update(&changed, &created, None).is_ok(), allowed, "{changes:?}");
    }

    let suspended = create(&job("suspend: true,")).unwrap();
    let mut moved = suspended.clone();
    set(&mut moved, "spec.template.spec.nodeSelector", json!({ "a": "b" }));
    set(&mut moved, "spec.suspend", false);
    assert!(update(&moved, &suspended, None).is_ok(), "a suspended job may change its node selector");

    let resources = json!({ "requests": { "cpu": "2" }, "limits": { "cpu": "2" } });
    let with_resources = |job: &Value, name: &str| {
        let mut changed = job.clone();
        changed["spec"]["template"]["spec"]["containers"][0]["resources"] = resources.clone();
        changed["spec"]["template"]["spec"]["containers"][0]["name"] = name.into();
        changed
    };

    assert!(
        update(&with_resources(&suspended, "c"), &suspended, None).is_ok(),
        "a suspended job may change its resources"
    );
    assert!(
        update(&with_resources(&suspended, "d"), &suspended, None).is_err(),
        "other container fields are immutable"
    );

    let mut busy = suspended.clone();
    set(&mut busy, "status", json!({ "startTime": "2026-01-01T00:00:00Z", "active": 1 }));
    assert!(
        update(&with_resources(&busy, "c"), &busy, None).is_err(),
        "resources are immutable while pods are still active"
    );

    let running = create(&job("")).unwrap();
    assert!(update(&with_resources(&running, "c"), &running, None).is_err());

    let mut invalid = running.clone();
    set(&mut invalid, "status", json!({ "completionTime": "2026-01-01T00:00:00Z" }));
    let causes = update(&invalid, &running, Some(Subresource::Status)).unwrap_err();
    assert_eq!(causes[0].field, "status.completionTime");
}

#[test]
fn claim_and_volume_defaults_and_validation() {
    let claim = create(&yaml(
        "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: c, namespace: default}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}",
    ))
    .unwrap();
    assert_eq!((claim.text("status.phase"), claim.text("spec.volumeMode")), ("Pending", "Filesystem"));
    assert_eq!(claim.at("metadata.finalizers"), &json!(["kubernetes.io/pvc-protection"]));

    let mut bound = claim.clone();
    set(&mut bound, "spec.volumeName", "pv");
    set(&mut bound, "spec.storageClassName", "fast");
    let bound = update(&bound, &claim, None).unwrap();

    let mut status = bound.clone();
    set(&mut status, "status", json!({ "phase": "Bound", "capacity": { "storage": "1Gi" } }));
    let bound = update(&status, &bound, Some(Subresource::Status)).unwrap();

    for (path, value, allowed) in [
        ("spec.volumeName", json!("other"), false),
        ("spec.resources.requests.storage", json!("2Gi"), true),
        ("spec.resources.requests.storage", json!("512Mi"), false),
    ] {
        let mut changed = bound.clone();
        set(&mut changed, path, value);
        assert_eq!(update(&changed, &bound, None).is_ok(), allowed, "{path}");
    }

    assert_rejected(
        "{apiVersion: v1, kind: PersistentVolume, metadata: {name: v}, spec: {accessModes: [Sometimes], capacity: {storage: 1Gi}, local: {path: /data}}}",
        &[
            "spec.accessModes: Unsupported value: \"Sometimes\"",
            "spec.nodeAffinity: Required value: Local volume requires node affinity",
        ],
    );

    assert_rejected(
        "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: s}, volumeBindingMode: Never}",
        &["provisioner: Required value", "volumeBindingMode: Unsupported value: \"Never\""],
    );
}

#[test]
fn only_the_built_in_storage_class_can_change_its_provisioner() {
    let class = |name: &str, provisioner: &str| {
        let head = "apiVersion: storage.k8s.io/v1, kind: StorageClass";
        create(&yaml(&format!("{{{head}, metadata: {{name: {name}}}, provisioner: {provisioner}}}"))).unwrap()
    };
    let ours = raftsman_api::volumes::LOCAL_PATH;
    let rancher = "rancher.io/local-path";
    let can_change = |name, from, to| update(&class(name, to), &class(name, from), None).is_ok();
    assert!(can_change("local-path", ours, rancher));
    assert!(!can_change("local-path", rancher, ours) && !can_change("fast", ours, rancher));
}
