//! Fields that few objects have. Each verdict is that of a server of 1.34.

use super::{create, refused, update, yaml};
use crate::kind::Subresource;
use crate::value::{At, set};
use serde_json::{Value, json};

fn object(version: &str, kind: &str, rest: &str) -> String {
    format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: a, namespace: own}}, {rest}}}")
}

fn pod(container: &str, spec: &str) -> String {
    object("v1", "Pod", &format!("spec: {{containers: [{{name: c, image: i, {container}}}], {spec}}}"))
}

/// The fields that a change of one of them is refused for.
fn changed(old: &Value, field: &str, value: impl Into<Value>, part: Option<Subresource>) -> Vec<String> {
    let mut new = old.clone();
    set(&mut new, field, value);
    update(&new, old, part).err().unwrap_or_default().into_iter().map(|cause| cause.field).collect()
}

#[test]
fn a_pod_that_no_node_could_run_as_it_says_is_refused() {
    let volume = "volumes: [{name: v, emptyDir: {}}]";
    for (container, spec, words) in [
        ("envFrom: [{secretRef: {name: A_}}]", "", "envFrom[0].secretRef.name: Invalid value"),
        (
            "resizePolicy: [{resourceName: gpu, restartPolicy: NotRequired}]",
            "",
            "resizePolicy[0].resourceName: Unsupported",
        ),
        ("volumeDevices: [{name: v, devicePath: /d}]", "", "volumeDevices[0].name: Not found"),
        ("volumeDevices: [{name: v, devicePath: /d}]", volume, "volumeDevices[0].name: Invalid value"),
        (
            "volumeMounts: [{name: v, mountPath: /m, recursiveReadOnly: Enabled}]",
            volume,
            "volumeMounts[0].recursiveReadOnly",
        ),
    ] {
        refused(&pod(container, spec), &[&format!("spec.containers[0].{words}")]);
    }
    refused(&pod("", "dnsConfig: {searches: [., _a.b., 'a b']}"), &["spec.dnsConfig.searches[2]: Invalid value"]);
    let made = create(&yaml(&pod("", "schedulerName: My_Own, terminationGracePeriodSeconds: -5"))).unwrap();
    assert_eq!(made.int("spec.terminationGracePeriodSeconds"), Some(1));
}

#[test]
fn a_status_has_addresses_and_counts_that_are_such() {
    let (mut made, status) = (create(&yaml(&pod("", ""))).unwrap(), Some(Subresource::Status));
    assert_eq!(changed(&made, "status.podIP", "x", status), ["status.podIP"]);
    assert_eq!(changed(&made, "status.observedGeneration", -1, status), ["status.observedGeneration"]);
    set(&mut made, "status.podIP", "x");
    assert_eq!(changed(&made, "status.phase", "Running", status), [""; 0]);
}

#[test]
fn an_endpoint_is_not_on_the_machine_of_whoever_connects_to_it() {
    let slice =
        object("discovery.k8s.io/v1", "EndpointSlice", "addressType: IPv4, endpoints: [{addresses: [127.0.0.1]}]");
    refused(&slice, &["endpoints[0].addresses[0]: Invalid value: \"127.0.0.1\": may not be in the loopback range"]);
}

#[test]
fn an_event_of_the_newer_group_has_its_time_and_only_its_series_goes_on() {
    let said = "action: a, reason: r, type: Normal, reportingController: a.b/c, reportingInstance: i, regarding: {namespace: other}";
    refused(&object("events.k8s.io/v1", "Event", said), &["eventTime: Required value"]);
    let timed = format!("{said}, eventTime: '2026-01-01T00:00:00.000000Z'");
    let made = create(&yaml(&object("events.k8s.io/v1", "Event", &timed))).unwrap();
    assert_eq!(changed(&made, "note", "other", None), ["note"]);
    let series = json!({ "count": 2, "lastObservedTime": "2026-01-01T00:00:01.000000Z" });
    assert_eq!(changed(&made, "series", series, None), [""; 0]);
}

#[test]
fn the_source_of_a_claim_has_both_its_names() {
    let claim = |source: &str| {
        let spec = format!("spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1}}}}, {source}}}");
        yaml(&object("v1", "PersistentVolumeClaim", &spec))
    };
    for field in ["dataSource", "dataSourceRef"] {
        let written = claim(&format!("{field}: {{kind: PersistentVolumeClaim, name: b}}"));
        let made = create(&written).unwrap();
        assert_eq!([made.text("spec.dataSource.name"), made.text("spec.dataSourceRef.name")], ["b", "b"]);
        assert_eq!(changed(&made, "spec", written["spec"].clone(), None), [""; 0]);
    }
    assert!(!create(&claim("dataSource: {}")).unwrap().has("spec.dataSource"));
}
