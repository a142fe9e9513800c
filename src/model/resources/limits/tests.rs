use super::*;
use serde_json::json;

fn range(limits: Value) -> LimitRangeSpec {
    serde_json::from_value(json!({ "limits": limits })).unwrap()
}

fn pod(requests: Value, limits: Value) -> Value {
    let containers = json!([{ "name": "c", "resources": { "requests": requests, "limits": limits } }]);
    json!({ "metadata": {}, "spec": { "containers": containers, "initContainers": [{ "name": "i", "resources": {} }] } })
}

#[test]
fn defaults_fill_unset_requests_and_limits() {
    let range = range(json!([
        { "type": "Container", "default": { "cpu": "500m", "memory": "1Gi" }, "defaultRequest": { "cpu": "100m" } },
        { "type": "Pod", "max": { "cpu": "9" } },
    ]));
    let mut pod = pod(json!({ "cpu": "1" }), json!({ "cpu": "2" }));

    apply_defaults(&range, &mut pod);
    let expected = json!({ "requests": { "cpu": "1" }, "limits": { "cpu": "2", "memory": "1Gi" } });
    assert_eq!(pod["spec"]["containers"][0]["resources"], expected);
    let expected = json!({ "requests": { "cpu": "100m" }, "limits": { "cpu": "500m", "memory": "1Gi" } });
    assert_eq!(pod["spec"]["initContainers"][0]["resources"], expected);
    assert_eq!(
        pod["metadata"]["annotations"][LIMIT_RANGER_ANNOTATION],
        "LimitRanger plugin set: memory limit for container c; cpu request for init container i; cpu, memory limit for init container i"
    );

    let once = pod.clone();
    apply_defaults(&range, &mut pod);
    assert_eq!(pod, once);
}

#[test]
fn violations_use_upstream_messages() {
    let mut pod = pod(json!({ "cpu": "50m", "memory": "1Gi" }), json!({ "cpu": "2" }));
    pod["spec"]["initContainers"] = json!([]);
    let of = |kind: &str, field: &str, amounts: Value| range(json!([{ "type": kind, field: amounts }]));

    for (range, expected) in [
        (of("Container", "min", json!({ "cpu": "50m" })), None),
        (of("Container", "max", json!({ "cpu": "2" })), None),
        (of("Container", "maxLimitRequestRatio", json!({ "cpu": "40" })), None),
        (of("PersistentVolumeClaim", "min", json!({ "storage": "1Gi" })), None),
        (
            of("Container", "min", json!({ "cpu": "100m", "x.io/gpu": "1" })),
            Some(
                "[minimum cpu usage per Container is 100m, but request is 50m, minimum x.io/gpu usage per Container is 1.  No request is specified]",
            ),
        ),
        (of("Pod", "min", json!({ "cpu": "3" })), Some("minimum cpu usage per Pod is 3, but request is 50m")),
        (of("Pod", "max", json!({ "cpu": "1" })), Some("maximum cpu usage per Pod is 1, but limit is 2")),
        (
            of("Container", "max", json!({ "memory": "1Gi" })),
            Some("maximum memory usage per Container is 1Gi.  No limit is specified"),
        ),
        (
            of("Container", "maxLimitRequestRatio", json!({ "cpu": "2" })),
            Some("cpu max limit to request ratio per Container is 2, but provided ratio is 40.000000"),
        ),
        (
            of("Pod", "maxLimitRequestRatio", json!({ "memory": "2" })),
            Some("memory max limit to request ratio per Pod is 2, but no limit is specified or limit is 0"),
        ),
    ] {
        assert_eq!(check_pod(&range, &pod).as_deref(), expected, "{range:?}");
    }
}

#[test]
fn pod_is_checked_by_its_total_resources() {
    let two = json!({ "containers": [
        { "name": "a", "resources": { "requests": { "cpu": "1" } } }, { "name": "b", "resources": { "requests": { "cpu": "1" } } },
    ] });
    let mut pod = json!({ "spec": two });
    let range = range(json!([{ "type": "Pod", "min": { "cpu": "2" } }]));
    assert_eq!(check_pod(&range, &pod), None);
    pod["spec"]["resources"] = json!({ "requests": { "cpu": "1500m" } });
    assert_eq!(check_pod(&range, &pod).unwrap(), "minimum cpu usage per Pod is 2, but request is 1500m");
}

#[test]
fn claims_are_checked_by_their_requests() {
    let claim = |storage: &str| json!({ "spec": { "resources": { "requests": { "storage": storage } } } });
    let range =
        range(json!([{ "type": "PersistentVolumeClaim", "min": { "storage": "1Gi" }, "max": { "storage": "2Gi" } }]));
    assert_eq!(check_claim(&range, &claim("1Gi")), None);
    for (storage, expected) in [
        ("1Mi", "minimum storage usage per PersistentVolumeClaim is 1Gi, but request is 1Mi"),
        ("3Gi", "maximum storage usage per PersistentVolumeClaim is 2Gi, but request is 3Gi"),
    ] {
        assert_eq!(check_claim(&range, &claim(storage)).unwrap(), expected);
    }
}
