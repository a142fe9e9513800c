//! PodDisruptionBudget and PodTemplate strategy tests.

use super::{assert_rejected, create, update, yaml};
use crate::kind::Subresource;
use raftsman_apimachinery::value::{At, set};
use serde_json::json;

#[test]
fn budget_validation_matches_upstream() {
    let created = create(&yaml(
        "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: b, namespace: default}, spec: {minAvailable: 1%, selector: {}}}",
    ))
    .unwrap();
    assert_eq!(created.int("status.disruptionsAllowed"), Some(0));

    let mut status = created.clone();
    set(&mut status, "status.disruptedPods", json!({ "p": "2026-01-01T00:00:00Z" }));
    set(&mut status, "spec.minAvailable", 5);
    let status = update(&status, &created, Some(Subresource::Status)).unwrap();
    assert_eq!((status.text("spec.minAvailable"), status.has("status.disruptedPods")), ("1%", true));

    assert_rejected(
        "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: b, namespace: default}, spec: {minAvailable: 1, maxUnavailable: 101%, unhealthyPodEvictionPolicy: Never}}",
        &[
            "spec: Invalid value:",
            "spec.maxUnavailable: Invalid value: \"101%\": must not be greater than 100%",
            "spec.unhealthyPodEvictionPolicy: Unsupported value: \"Never\": supported values: \"AlwaysAllow\", \"IfHealthyBudget\"",
        ],
    );
}

#[test]
fn pod_template_change_bumps_generation() {
    let template = yaml(
        "{apiVersion: v1, kind: PodTemplate, metadata: {name: t, namespace: default}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: x}]}}}",
    );
    let created = create(&template).unwrap();
    assert_eq!(created.text("template.spec.dnsPolicy"), "ClusterFirst");

    let mut changed = created.clone();
    set(&mut changed, "template.metadata.labels", json!({ "a": "c" }));
    assert_eq!(update(&changed, &created, None).unwrap()["metadata"]["generation"], 2);

    assert_rejected(
        "{apiVersion: v1, kind: PodTemplate, metadata: {name: t, namespace: default}, template: {spec: {containers: [{name: C, image: x}]}}}",
        &["template.spec.containers[0].name: Invalid value: \"C\""],
    );
}
