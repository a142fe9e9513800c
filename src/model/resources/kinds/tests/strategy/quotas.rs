//! ResourceQuota, LimitRange and RuntimeClass strategy tests.

use super::{assert_rejected, create, update, yaml};
use crate::kind::Subresource;
use raftsman_apimachinery::value::{At, set};
use serde_json::json;

#[test]
fn invalid_quotas_get_upstream_errors() {
    assert_rejected(
        "
apiVersion: v1
kind: ResourceQuota
metadata: {name: q, namespace: d}
spec:
  hard: {pods: 1500m, gpu: 1, storage: 1Gi, requests.x.io/gpu: 1, cpu: -1}
  scopes: [BestEffort, NotBestEffort, Some]
  scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In}, {scopeName: Terminating, operator: Is}]}
",
        &[
            "spec.hard[cpu]: Invalid value: \"-1\": must be greater than or equal to 0",
            "spec.hard[gpu]: Invalid value: \"gpu\": must be a standard resource type or fully qualified",
            "spec.hard[gpu]: Invalid value: \"gpu\": must be a standard resource for quota",
            "spec.hard[pods]: Invalid value: \"1500m\": must be an integer",
            "spec.hard[storage]: Invalid value: \"storage\": must be a standard resource for quota",
            "spec.scopes: Invalid value: [\"BestEffort\",\"NotBestEffort\",\"Some\"]: unsupported scope applied to resource",
            "spec.scopes: Invalid value: [\"BestEffort\",\"NotBestEffort\",\"Some\"]: unsupported scope",
            "spec.scopes: Invalid value: [\"BestEffort\",\"NotBestEffort\",\"Some\"]: conflicting scopes",
            "spec.scopeSelector.matchExpressions.values: Required value: must be at least one value when",
            "spec.scopeSelector.matchExpressions.operator: Invalid value: \"Is\": must be 'Exists' when scope is any of",
            "spec.scopeSelector.matchExpressions.operator: Invalid value: \"Is\": not a valid selector operator",
        ],
    );
}

#[test]
fn quota_scopes_are_immutable_and_status_is_separate() {
    let quota = create(&yaml(
        "{apiVersion: v1, kind: ResourceQuota, metadata: {name: q, namespace: d}, spec: {hard: {pods: 5}, scopes: [BestEffort]}, status: {used: {pods: 3}}}",
    ))
    .unwrap();
    assert_eq!(quota["status"], json!({}));

    let mut status = quota.clone();
    set(&mut status, "status", json!({ "hard": { "pods": "5" }, "used": { "pods": "1" } }));
    set(&mut status, "spec.hard.pods", "9");
    let counted = update(&status, &quota, Some(Subresource::Status)).unwrap();
    assert_eq!((counted.text("status.used.pods"), counted.text("spec.hard.pods")), ("1", "5"));

    let mut rescoped = counted.clone();
    let classes = json!([{ "scopeName": "PriorityClass", "operator": "Exists" }]);
    set(&mut rescoped, "spec.scopeSelector.matchExpressions", classes);
    assert_eq!(update(&rescoped, &counted, None).unwrap()["status"], counted["status"]);

    set(&mut status, "spec.scopes", json!(["NotTerminating"]));
    let causes = update(&status, &counted, None).unwrap_err();
    assert_eq!(causes[0].message, "Invalid value: [\"NotTerminating\"]: field is immutable");
}

#[test]
fn limit_range_defaults_and_validation() {
    let limits = create(&yaml(
        "{apiVersion: v1, kind: LimitRange, metadata: {name: l, namespace: d}, spec: {limits: [{type: Container, max: {cpu: 2}, min: {cpu: 100m, memory: 1Mi}, default: {memory: 1Gi}}]}}",
    ))
    .unwrap();

    let limit = &limits.list("spec.limits")[0];
    assert_eq!(limit["default"], json!({ "cpu": "2", "memory": "1Gi" }));
    assert_eq!(limit["defaultRequest"], json!({ "cpu": "2", "memory": "1Gi" }));

    assert_rejected(
        "
apiVersion: v1
kind: LimitRange
metadata: {name: l, namespace: d}
spec:
  limits:
  - {type: Pod, default: {cpu: 1}, max: {gpu: 1}}
  - {type: Container, min: {cpu: 2}, max: {cpu: 1}, maxLimitRequestRatio: {cpu: 500m}}
  - {type: Pod}
  - {type: PersistentVolumeClaim}
  - {type: Node}
",
        &[
            "spec.limits[0].max[gpu]: Invalid value: \"gpu\": must be a standard resource type or fully qualified",
            "spec.limits[0].max[gpu]: Invalid value: \"gpu\": must be a standard resource for containers",
            "spec.limits[0].default: Forbidden: may not be specified when `type` is 'Pod'",
            "spec.limits[1].min[cpu]: Invalid value: \"2\": min value 2 is greater than max value 1",
            "spec.limits[1].defaultRequest[cpu]: Invalid value: \"1\": min value 2 is greater than default request value 1",
            "spec.limits[1].default[cpu]: Invalid value: \"2\": min value 2 is greater than default value 1",
            "spec.limits[1].maxLimitRequestRatio[cpu]: Invalid value: \"500m\": ratio 500m is less than 1",
            "spec.limits[2].type: Duplicate value: \"Pod\"",
            "spec.limits[3].limits: Required value: either minimum or maximum storage value is required",
            "spec.limits[4].type: Invalid value: \"Node\": must be a standard limit type or fully qualified",
        ],
    );
}

#[test]
fn runtime_class_handler_is_immutable() {
    let class = create(&yaml(
        "{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: r}, handler: runc, scheduling: {nodeSelector: {beta.kubernetes.io/os: linux}}}",
    ))
    .unwrap();

    let warnings = super::strategy(&class).warnings(&class);
    assert_eq!(warnings, ["scheduling.nodeSelector: deprecated since v1.14; use \"kubernetes.io/os\" instead"]);

    let mut other = class.clone();
    other["handler"] = "kata".into();
    assert_eq!(update(&other, &class, None).unwrap_err()[0].message, "Invalid value: \"kata\": field is immutable");

    assert_rejected(
        "
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: r}
handler: Run
overhead: {podFixed: {gpu: 1}}
scheduling: {tolerations: [{key: a, operator: Exists}, {key: a, operator: Exists}]}
",
        &[
            "handler: Invalid value: \"Run\": a lowercase RFC 1123 label must consist of",
            "overhead.limits[gpu]: Invalid value: \"gpu\": must be a standard resource type or fully qualified",
            "overhead.limits[gpu]: Invalid value: \"gpu\": must be a standard resource for containers",
            "scheduling.tolerations[1]: Duplicate value: {\"key\":\"a\",\"operator\":\"Exists\"}",
        ],
    );
}
