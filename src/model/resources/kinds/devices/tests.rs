//! Checks that defaults and validation messages match kube-apiserver's.

use crate::kind::Subresource;
use crate::kinds::tests::strategy::{assert_rejected, create, update, yaml};
use raftsman_apimachinery::value::{At, set};
use serde_json::json;

const CLAIM: &str = "{apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {name: c, namespace: d}, spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpus, tolerations: [{key: a}]}}]}}}";

#[test]
fn claim_gets_upstream_defaults_and_is_immutable() {
    let claim = create(&yaml(CLAIM)).unwrap();
    assert_eq!(
        claim["spec"]["devices"]["requests"][0]["exactly"],
        json!({
            "deviceClassName": "gpus", "allocationMode": "ExactCount", "count": 1,
            "tolerations": [{ "key": "a", "operator": "Equal" }],
        })
    );

    let mut changed = claim.clone();
    changed["spec"]["devices"]["requests"][0]["name"] = "other".into();
    assert_eq!(update(&changed, &claim, None).unwrap_err()[0].field, "spec");

    let device = json!({ "driver": "x.io", "pool": "n1", "device": "gpu-0" });
    let mut result = device.clone();
    set(&mut result, "request", "gpu");
    let mut status = claim.clone();
    set(&mut status, "status.allocation.devices.results", json!([result]));
    set(&mut status, "status.devices", json!([device]));
    set(&mut status, "status.reservedFor", json!([{ "resource": "pods", "name": "p", "uid": "u" }]));

    let subresource = Some(Subresource::Status);
    let allocated = update(&status, &claim, subresource).unwrap();

    let mut moved = allocated.clone();
    moved["status"]["allocation"]["devices"]["results"][0]["device"] = "gpu-1".into();
    assert_eq!(update(&moved, &allocated, subresource).unwrap_err()[0].field, "status.allocation");

    let mut freed = allocated.clone();
    freed["status"] = json!({ "devices": allocated["status"]["devices"] });
    assert_eq!(
        update(&freed, &allocated, subresource).unwrap()["status"],
        json!({}),
        "deallocation drops the device status"
    );

    let mut invalid = allocated.clone();
    invalid["status"]["devices"][0]["device"] = "gpu-9".into();
    let causes = update(&invalid, &allocated, subresource).unwrap_err();
    assert_eq!(causes[0].message, "Invalid value: \"x.io/n1/gpu-9\": must be an allocated device in the claim");
}

#[test]
fn invalid_claims_get_upstream_errors() {
    assert_rejected(
        "
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: c, namespace: d}
spec:
  devices:
    requests:
    - {name: a}
    - {name: a, exactly: {deviceClassName: '', allocationMode: Some}}
    - {name: b, firstAvailable: [{name: c, deviceClassName: x, selectors: [{}]}]}
    constraints: [{requests: [b/c, b/d], matchAttribute: model}]
    config: [{opaque: {driver: x.io, parameters: {a: b}}}, {}]
",
        &[
            "spec.devices.requests[0]: Required value: exactly one of `exactly` or `firstAvailable` is required",
            "spec.devices.requests[1].exactly.deviceClassName: Required value",
            "spec.devices.requests[1].exactly.allocationMode: Unsupported value: \"Some\"",
            "spec.devices.requests[2].firstAvailable[0].selectors[0].cel: Required value",
            "spec.devices.requests[1]: Duplicate value: \"a\"",
            "spec.devices.constraints[0].requests[1]: Invalid value: \"b/d\": must be the name of a request in the claim",
            "spec.devices.constraints[0].matchAttribute: Invalid value: \"model\": a fully qualified name must be a domain",
            "spec.devices.config[1].opaque: Required value",
        ],
    );
    assert_rejected(
        "{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: c}, spec: {extendedResourceName: cpu, selectors: [{}]}}",
        &[
            "spec.selectors[0].cel: Required value",
            "spec.extendedResourceName: Invalid value: \"cpu\": must be a valid extended resource name",
        ],
    );
}

#[test]
fn invalid_slices_get_upstream_errors() {
    let slice = create(&yaml(
        "{apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: s}, spec: {driver: x.io, nodeName: n1, pool: {name: n1, resourceSliceCount: 1}, devices: [{name: a, taints: [{key: b, effect: NoSchedule}], attributes: {model: {string: x}, x.io/version: {version: 1.2.3}}}]}}",
    ))
    .unwrap();
    assert!(slice.list("spec.devices")[0].list("taints")[0].has("timeAdded"));

    assert_rejected(
        "
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: s}
spec:
  driver: x.io
  allNodes: true
  nodeName: n1
  pool: {name: A, resourceSliceCount: 0}
  devices:
  - {name: a, nodeName: n1, attributes: {1a: {string: a, bool: true}, b: {version: '1.2'}}}
  - {name: a, bindingConditions: [ready]}
  - name: b
    allowMultipleAllocations: true
    capacity: {memory: {value: 8Gi, requestPolicy: {default: 3Gi, validRange: {min: 1Gi, step: 4Gi}}}}
",
        &[
            "spec.pool.name: Invalid value: \"A\": a lowercase RFC 1123 subdomain must",
            "spec.pool.resourceSliceCount: Invalid value: 0: must be greater than zero",
            "spec: Invalid value: \"{`nodeName`, `allNodes`}\": exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required, but multiple",
            "spec.devices[0].attributes: Invalid value: \"1a\": a valid C identifier must",
            "spec.devices[0].attributes[1a]: Invalid value: {\"bool\":true,\"string\":\"a\"}: exactly one value must be specified",
            "spec.devices[0].attributes[b].version: Invalid value: \"1.2\": must be a string compatible with semver.org",
            "spec.devices[0]: Invalid value: null: `nodeName`, `nodeSelector` and `allNodes` can only be set if",
            "spec.devices[1].bindingFailureConditions: Invalid value: []: bindingFailureConditions are required to use",
            "spec.devices[2].capacity[memory].requestPolicy.validRange.step: Invalid value: \"3Gi\": value is not a multiple",
            "spec.devices[1]: Duplicate value: \"a\"",
        ],
    );
}
