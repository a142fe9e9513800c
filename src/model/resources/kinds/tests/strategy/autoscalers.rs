//! HorizontalPodAutoscaler strategy tests.

use super::{assert_rejected, create, update, yaml};
use crate::kind::Subresource;
use raftsman_apimachinery::value::{At, set};
use serde_json::json;

const HEAD: &str = "apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: h, namespace: default}";

#[test]
fn autoscaler_defaults_to_cpu_utilization() {
    let target_ref = "scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}";
    let created =
        create(&yaml(&format!("{{{HEAD}, spec: {{{target_ref}, maxReplicas: 5, behavior: {{scaleUp: {{}}}}}}}}")))
            .unwrap();

    assert_eq!(created.int("spec.minReplicas"), Some(1));
    let target = created.list("spec.metrics")[0].at("resource.target");
    assert_eq!(*target, json!({ "type": "Utilization", "averageUtilization": 80 }));
    assert_eq!(
        (created.list("spec.behavior.scaleUp.policies").len(), created.list("spec.behavior.scaleDown.policies").len()),
        (2, 1)
    );
    assert_eq!(created.int("spec.behavior.scaleUp.stabilizationWindowSeconds"), Some(0));
    assert!(
        !created.has("spec.behavior.scaleDown.stabilizationWindowSeconds"),
        "the controller applies its own default"
    );

    let mut status = created.clone();
    set(&mut status, "status.currentReplicas", 3);
    set(&mut status, "spec.maxReplicas", 9);
    let status = update(&status, &created, Some(Subresource::Status)).unwrap();
    assert_eq!((status.int("spec.maxReplicas"), status.int("status.currentReplicas")), (Some(5), Some(3)));

    let mut invalid = status.clone();
    set(&mut invalid, "status.currentReplicas", -1);
    let causes = update(&invalid, &status, Some(Subresource::Status)).unwrap_err();
    assert_eq!(causes[0].field, "status.currentReplicas");
}

#[test]
fn invalid_autoscalers_get_upstream_errors() {
    assert_rejected(
        &format!(
            "{{{HEAD}, spec: {{scaleTargetRef: {{kind: Deployment, name: a/b}}, minReplicas: 0, maxReplicas: 0}}}}"
        ),
        &[
            "spec.minReplicas: Invalid value: 0: must be greater than or equal to 1",
            "spec.maxReplicas: Required value: must be set and greater than 0",
            "spec.scaleTargetRef.name: Invalid value: \"a/b\": may not contain '/'",
            "spec.scaleTargetRef.apiVersion: Invalid value: \"\": apiVersion must specify API group",
            "spec.metrics: Forbidden: scaling to zero needs an Object or External metric",
        ],
    );

    let metrics = "[{type: Resource, resource: {name: cpu, target: {type: Utilization}}}, \
        {type: Pods, resource: {name: cpu, target: {type: AverageValue, averageValue: 0}}}, \
        {type: ContainerResource, containerResource: {name: cpu, container: '', target: {type: Utilization, averageUtilization: 0}}}]";
    let behavior = "{scaleDown: {stabilizationWindowSeconds: 3601, selectPolicy: Most, policies: [{type: Pods, value: 0, periodSeconds: 1801}]}}";
    let target_ref = "scaleTargetRef: {kind: ReplicationController, name: web}";
    assert_rejected(
        &format!("{{{HEAD}, spec: {{{target_ref}, maxReplicas: 5, metrics: {metrics}, behavior: {behavior}}}}}"),
        &[
            "spec.metrics[0].resource.target.averageUtilization: Required value: must set either a target raw value or a target utilization",
            "spec.metrics[1].resource.target.averageValue: Invalid value: \"0\": must be positive",
            "spec.metrics[1].pods: Required value: must populate information for the given metric source",
            "spec.metrics[2].containerResource.target.averageUtilization: Invalid value: 0: must be greater than 0",
            "spec.metrics[2].containerResource.container: Required value: must specify a container",
            "spec.behavior.scaleDown.stabilizationWindowSeconds: Invalid value: 3601: must be less than or equal to 3600",
            "spec.behavior.scaleDown.selectPolicy: Unsupported value: \"Most\": supported values: \"Disabled\", \"Max\", \"Min\"",
            "spec.behavior.scaleDown.policies[0].value: Invalid value: 0: must be greater than zero",
            "spec.behavior.scaleDown.policies[0].periodSeconds: Invalid value: 1801: must be less than or equal to 1800",
        ],
    );
}

#[test]
fn v1_is_validated_as_v2() {
    let head = HEAD.replace("v2", "v1");
    let target_ref = "scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}";
    let created = create(&yaml(&format!("{{{head}, spec: {{{target_ref}, maxReplicas: 5}}}}"))).unwrap();
    assert_eq!(created.int("spec.targetCPUUtilizationPercentage"), Some(80));
    assert_rejected(
        &format!("{{{head}, spec: {{{target_ref}, maxReplicas: 5, targetCPUUtilizationPercentage: 0}}}}"),
        &["spec.metrics[0].resource.target.averageUtilization: Invalid value: 0: must be greater than 0"],
    );
}
