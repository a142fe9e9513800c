//! Tests of rarely used fields. Each expected result is that of kube-apiserver 1.34.

use super::{assert_rejected, create, update, yaml};
use crate::kind::Subresource;
use raftsman_apimachinery::value::{At, set};
use serde_json::{Value, json};

fn object(version: &str, kind: &str, rest: &str) -> String {
    format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: a, namespace: own}}, {rest}}}")
}

fn pod(container: &str, spec: &str) -> String {
    object("v1", "Pod", &format!("spec: {{containers: [{{name: c, image: i, {container}}}], {spec}}}"))
}

/// Sets `field` in an update and returns the fields that are rejected.
fn rejected_fields(old: &Value, field: &str, value: impl Into<Value>, subresource: Option<Subresource>) -> Vec<String> {
    let mut new = old.clone();
    set(&mut new, field, value);
    update(&new, old, subresource).err().unwrap_or_default().into_iter().map(|cause| cause.field).collect()
}

#[test]
fn rejects_unrunnable_pods() {
    let volume = "volumes: [{name: v, emptyDir: {}}]";
    for (container, spec, expected) in [
        ("envFrom: [{secretRef: {name: A_}}]", "", "envFrom[0].secretRef.name: Invalid value"),
        ("resizePolicy: [{resourceName: gpu, restartPolicy: NotRequired}]", "", "resizePolicy: Unsupported"),
        ("volumeDevices: [{name: v, devicePath: /d}]", "", "volumeDevices[0].name: Not found"),
        ("volumeDevices: [{name: v, devicePath: /d}]", volume, "volumeDevices[0].name: Invalid value"),
        (
            "volumeMounts: [{name: v, mountPath: /m, recursiveReadOnly: Enabled}]",
            volume,
            "volumeMounts.recursiveReadOnly",
        ),
    ] {
        assert_rejected(&pod(container, spec), &[&format!("spec.containers[0].{expected}")]);
    }

    assert_rejected(
        &pod("", "dnsConfig: {searches: [., _a.b., 'a b']}"),
        &["spec.dnsConfig.searches[2]: Invalid value"],
    );

    let created = create(&yaml(&pod("", "schedulerName: My_Own, terminationGracePeriodSeconds: -5"))).unwrap();
    assert_eq!(created.int("spec.terminationGracePeriodSeconds"), Some(1));
}

#[test]
fn validates_pod_status_ips_and_generation() {
    let mut created = create(&yaml(&pod("", ""))).unwrap();
    let status = Some(Subresource::Status);
    assert_eq!(rejected_fields(&created, "status.podIP", "x", status), ["status.podIPs[0]"]);
    assert_eq!(rejected_fields(&created, "status.observedGeneration", -1, status), ["status.observedGeneration"]);
    set(&mut created, "status.podIP", "x");
    assert_eq!(rejected_fields(&created, "status.phase", "Running", status), [""; 0]);
}

#[test]
fn rejects_loopback_endpoints() {
    let slice =
        object("discovery.k8s.io/v1", "EndpointSlice", "addressType: IPv4, endpoints: [{addresses: [127.0.0.1]}]");
    assert_rejected(
        &slice,
        &["endpoints[0].addresses[0]: Invalid value: \"127.0.0.1\": may not be in the loopback range"],
    );
}

#[test]
fn events_v1_requires_event_time_and_only_series_is_mutable() {
    let fields = "action: a, reason: r, type: Normal, reportingController: a.b/c, reportingInstance: i, regarding: {namespace: own}";
    assert_rejected(&object("events.k8s.io/v1", "Event", fields), &["eventTime: Required value"]);
    let timed = format!("{fields}, eventTime: '2026-01-01T00:00:00.000000Z'");
    let created = create(&yaml(&object("events.k8s.io/v1", "Event", &timed))).unwrap();
    assert_eq!(rejected_fields(&created, "note", "other", None), ["message"]);
    let series = json!({ "count": 2, "lastObservedTime": "2026-01-01T00:00:01.000000Z" });
    assert_eq!(rejected_fields(&created, "series", series, None), [""; 0]);
}

#[test]
fn data_source_and_data_source_ref_are_mirrored() {
    let claim = |source: &str| {
        let spec = format!("spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1}}}}, {source}}}");
        yaml(&object("v1", "PersistentVolumeClaim", &spec))
    };
    for field in ["dataSource", "dataSourceRef"] {
        let written = claim(&format!("{field}: {{kind: PersistentVolumeClaim, name: b}}"));
        let created = create(&written).unwrap();
        assert_eq!([created.text("spec.dataSource.name"), created.text("spec.dataSourceRef.name")], ["b", "b"]);
        assert_eq!(rejected_fields(&created, "spec", written["spec"].clone(), None), [""; 0]);
    }
    assert!(!create(&claim("dataSource: {}")).unwrap().has("spec.dataSource"));
}
