//! Checks that defaults and validation messages match kube-apiserver's.

use super::CsiDriver;
use crate::kind::{Kind, Subresource};
use crate::kinds::tests::strategy::{assert_rejected, create, update, yaml};
use raftsman_apimachinery::value::{At, set};
use serde_json::json;

#[test]
fn driver_gets_upstream_defaults() {
    let driver =
        create(&yaml("{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: x.io}, spec: {}}")).unwrap();
    assert_eq!(
        driver["spec"],
        json!({
            "attachRequired": true, "podInfoOnMount": false, "storageCapacity": false, "requiresRepublish": false,
            "seLinuxMount": false, "fsGroupPolicy": "ReadWriteOnceWithFSType", "volumeLifecycleModes": ["Persistent"],
        })
    );

    let mut changed = driver.clone();
    set(&mut changed, "spec.podInfoOnMount", true);
    assert_eq!(update(&changed, &driver, None).unwrap().int("metadata.generation"), Some(1));

    set(&mut changed, "spec.attachRequired", false);
    assert_eq!(update(&changed, &driver, None).unwrap_err()[0].field, "spec.attachedRequired");

    assert_rejected(
        "{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: x.io}, spec: {fsGroupPolicy: Some, volumeLifecycleModes: [Short], nodeAllocatableUpdatePeriodSeconds: 9, tokenRequests: [{audience: a, expirationSeconds: 5}, {audience: a}]}}",
        &[
            "spec.fsGroupPolicy: Unsupported value: \"Some\"",
            "spec.tokenRequests[0].expirationSeconds: Invalid value: 5: may not specify a duration less than 10 minutes",
            "spec.tokenRequests[1].audience: Duplicate value: \"a\"",
            "spec.volumeLifecycleModes: Unsupported value: \"Short\": supported values: \"Ephemeral\", \"Persistent\"",
            "spec.nodeAllocatableUpdatePeriodSeconds: Invalid value: 9: must be greater than or equal to 10 seconds",
        ],
    );
}

#[test]
fn driver_loses_its_alpha_field() {
    let manifest = yaml(
        "{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: x.io}, spec: {preventPodSchedulingIfMissing: true}}",
    );

    let created = create(&manifest).unwrap();
    assert!(!created.has("spec.preventPodSchedulingIfMissing"));

    let updated = update(&manifest, &created, None).unwrap();
    assert_eq!(updated["spec"], created["spec"]);
}

#[test]
fn driver_repeats_its_warning_only_for_other_token_requests() {
    let driver = |audience: &str| json!({ "spec": { "tokenRequests": [{ "audience": audience }] } });
    let mut changed = driver("a");
    set(&mut changed, "spec.podInfoOnMount", true);

    assert!(CsiDriver::update_warnings(&changed, &driver("a"), None).is_empty());
    assert_eq!(CsiDriver::update_warnings(&changed, &driver("b"), None).len(), 1);
}

#[test]
fn node_drivers_are_immutable_except_allocatable() {
    let node = create(&yaml(
        "{apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: n1}, spec: {drivers: [{name: x.io, nodeID: a, allocatable: {count: 3}}]}}",
    ))
    .unwrap();

    let mut changed = node.clone();
    changed["spec"]["drivers"][0]["allocatable"]["count"] = 5.into();
    assert!(update(&changed, &node, None).is_ok());

    changed["spec"]["drivers"][0]["nodeID"] = "b".into();
    assert_eq!(update(&changed, &node, None).unwrap_err()[0].field, "spec.drivers");

    assert_rejected(
        "{apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: n1}, spec: {drivers: [{name: A_b, nodeID: ''}, {name: A_b, nodeID: x, topologyKeys: [a, a]}]}}",
        &[
            "spec.drivers[0].name: Invalid value: \"A_b\": a lowercase RFC 1123 subdomain must",
            "spec.drivers[0].nodeID: Required value",
            "spec.drivers[1].name: Invalid value: \"A_b\": a lowercase",
            "spec.drivers[1].name: Duplicate value: \"A_b\"",
            "spec.drivers[1]: Duplicate value: \"a\"",
        ],
    );
}

#[test]
fn attachment_spec_is_immutable_and_names_one_volume() {
    let attachment = create(&yaml(
        "{apiVersion: storage.k8s.io/v1, kind: VolumeAttachment, metadata: {name: a}, spec: {attacher: x.io, nodeName: n1, source: {persistentVolumeName: v}}}",
    ))
    .unwrap();
    assert_eq!(attachment["status"], json!({ "attached": false }));

    let mut changed = attachment.clone();
    set(&mut changed, "status.attached", true);
    set(&mut changed, "spec.nodeName", "n2");
    let attached = update(&changed, &attachment, Some(Subresource::Status)).unwrap();
    assert_eq!((attached.flag("status.attached"), attached.text("spec.nodeName")), (true, "n1"));
    assert_eq!(update(&changed, &attachment, None).unwrap_err()[0].field, "spec");

    assert_rejected(
        "{apiVersion: storage.k8s.io/v1, kind: VolumeAttachment, metadata: {name: a}, spec: {attacher: '', nodeName: n1, source: {}}}",
        &["spec.attacher: Required value", "spec.source: Required value: must specify exactly one of inlineVolumeSpec"],
    );

    assert_rejected(
        "{apiVersion: storage.k8s.io/v1, kind: VolumeAttachment, metadata: {name: a}, spec: {attacher: x.io, nodeName: n1, source: {inlineVolumeSpec: {capacity: {storage: 1}, hostPath: {path: /a}, volumeMode: Block}}}}",
        &[
            "spec.source.inlineVolumeSpec.capacity: Forbidden: may not be specified in the context of inline volumes",
            "spec.source.inlineVolumeSpec.csi: Required value: has to be specified in the context of inline volumes",
            "spec.source.inlineVolumeSpec.accessModes: Required value",
            "spec.source.inlineVolumeSpec.volumeMode: Forbidden: may not specify volumeMode other than Filesystem in",
        ],
    );
}

#[test]
fn rejects_invalid_classes_and_capacities() {
    assert_rejected(
        "{apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, metadata: {name: a}, driverName: x.io}",
        &["parameters: Required value: must contain at least one key/value pair"],
    );

    assert_rejected(
        "{apiVersion: storage.k8s.io/v1, kind: CSIStorageCapacity, metadata: {name: a, namespace: d}, storageClassName: A, capacity: -1}",
        &[
            "storageClassName: Invalid value: \"A\": a lowercase RFC 1123 subdomain must",
            "capacity: Invalid value: \"-1\": must be greater than or equal to 0",
        ],
    );

    assert_rejected(
        "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: a}, provisioner: x.io, allowedTopologies: [{matchLabelExpressions: [{key: a, values: [b, b]}]}, {matchLabelExpressions: [{key: a, values: [b]}]}]}",
        &[
            "allowedTopologies[0].matchLabelExpressions[0].values[1]: Duplicate value: \"b\"",
            "allowedTopologies[1].matchLabelExpressions: Duplicate value: \"\"",
        ],
    );
}
