//! Tests for requests and limits, and for the downward API.

use super::{DownwardInfo, field, resource_field, resources};
use k8s_openapi::api::core::v1::Pod;
use raftsman_runtime::interface::QosClass;
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr};

fn pod(spec: Value) -> Pod {
    serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "ns", "uid": "u"}, "spec": spec})).unwrap()
}

fn downward_info() -> DownwardInfo {
    DownwardInfo {
        host_ips: IpAddr::V4(Ipv4Addr::new(10, 89, 0, 11)).into(),
        pod_ips: vec![IpAddr::V4(Ipv4Addr::new(10, 244, 1, 2)), "fd00::2".parse().unwrap()],
        memory: 9 << 30,
        allocatable: serde_json::from_value(json!({"cpu": "4", "memory": "8Gi", "ephemeral-storage": "100Gi"}))
            .unwrap(),
    }
}

#[test]
fn qos_class_follows_requests_and_limits() {
    let class = |resources: Value| resources::qos(&pod(json!({"containers": [{"name": "c", "resources": resources}]})));
    assert_eq!(class(json!({})), QosClass::BestEffort);
    assert_eq!(class(json!({"limits": {"cpu": "1", "memory": "1Gi"}})), QosClass::Guaranteed);
    assert_eq!(
        class(json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "1", "memory": "1Gi"}})),
        QosClass::Guaranteed
    );
    assert_eq!(class(json!({"limits": {"cpu": "1"}})), QosClass::Burstable);
    assert_eq!(class(json!({"requests": {"memory": "1"}})), QosClass::Burstable);
}

#[test]
fn limits_are_in_the_kernels_units() {
    let resources =
        json!({"limits": {"cpu": "500m", "memory": "128Mi"}, "requests": {"cpu": "250m", "memory": "64Mi"}});
    let pod = pod(json!({"containers": [{"name": "c", "resources": resources}, {"name": "d"}]}));
    let containers = &pod.spec.as_ref().unwrap().containers;

    let limits = resources::limits(&pod, &containers[0], 1 << 30);
    assert_eq!((limits.cpu_shares, limits.cpu_quota, limits.memory), (Some(256), Some(50_000), Some(128 << 20)));
    assert_eq!(limits.oom_score_adj, Some(938));

    let none = resources::limits(&pod, &containers[1], 1 << 30);
    assert_eq!((none.cpu_shares, none.cpu_quota, none.memory, none.oom_score_adj), (Some(2), None, None, Some(999)));
    assert_eq!(
        resources::pod_limits(&pod),
        resources::PodLimits { cpu_shares: Some(256), cpu_quota: None, memory: None }
    );

    for (class, request, expected) in [
        (QosClass::Guaranteed, 1, -997),
        (QosClass::BestEffort, 0, 1000),
        (QosClass::Burstable, 1 << 40, 3),
        (QosClass::Burstable, 0, 999),
    ] {
        assert_eq!(resources::oom_score_adj(class, request, 1 << 30), expected);
    }
}

#[test]
fn applies_pod_level_resources() {
    let shared = pod(json!({
        "resources": {"limits": {"cpu": "2", "memory": "512Mi"}, "requests": {"cpu": "1", "memory": "256Mi"}},
        "containers": [
            {"name": "c", "resources": {"limits": {"memory": "128Mi"}, "requests": {"cpu": "250m", "memory": "64Mi"}}},
            {"name": "d"},
        ],
    }));

    assert_eq!(
        resources::pod_limits(&shared),
        resources::PodLimits { cpu_shares: Some(1024), cpu_quota: Some(200_000), memory: Some(512 << 20) }
    );

    let containers = &shared.spec.as_ref().unwrap().containers;
    let [own, none] = [0, 1].map(|at| resources::limits(&shared, &containers[at], 1 << 30));
    assert_eq!((own.cpu_shares, own.cpu_quota, own.memory), (Some(256), Some(200_000), Some(128 << 20)));
    assert_eq!((none.cpu_shares, none.cpu_quota, none.memory), (Some(2048), Some(200_000), Some(512 << 20)));
    // One container requests 64 of the 256 MiB; the rest is split between both.
    assert_eq!((own.oom_score_adj, none.oom_score_adj), (Some(844), Some(907)));
    assert_eq!(resources::qos(&shared), QosClass::Burstable);

    let whole = json!({"cpu": "1", "memory": "1Gi"});
    let whole = json!({"resources": {"limits": whole, "requests": whole}, "containers": [{"name": "c"}]});
    assert_eq!(resources::qos(&pod(whole)), QosClass::Guaranteed);
}

#[test]
fn pod_cgroup_fits_init_containers_beside_sidecars_and_the_overhead() {
    let limits = |memory: &str| json!({"limits": {"cpu": "100m", "memory": memory}});
    let pod = pod(json!({
        "overhead": {"cpu": "50m", "memory": "1Mi"},
        "initContainers": [
            {"name": "sidecar", "restartPolicy": "Always", "resources": limits("10Mi")},
            {"name": "init", "resources": limits("100Mi")},
        ],
        "containers": [{"name": "c", "resources": limits("20Mi")}],
    }));
    assert_eq!(
        resources::pod_limits(&pod),
        resources::PodLimits { cpu_shares: Some(256), cpu_quota: Some(25_000), memory: Some(111 << 20) }
    );
}

#[test]
fn sidecars_and_node_critical_pods_are_protected_from_the_oom_killer() {
    let scores = |priority_class: &str| {
        let pod = pod(json!({
            "priorityClassName": priority_class,
            "initContainers": [{"name": "sidecar", "restartPolicy": "Always"}, {"name": "init"}],
            "containers": [{"name": "c", "resources": {"requests": {"memory": "256Mi"}}}],
        }));
        let init = pod.spec.as_ref().unwrap().init_containers.as_ref().unwrap();
        [0, 1].map(|at| resources::limits(&pod, &init[at], 1 << 30).oom_score_adj.unwrap())
    };
    assert_eq!(scores("system-cluster-critical"), [750, 999]);
    assert_eq!(scores("system-node-critical"), [-997, -997]);
}

#[test]
fn formats_downward_fields_and_resources() {
    let container =
        json!({"name": "c", "resources": {"limits": {"cpu": "1500m", "memory": "100Mi"}, "requests": {"cpu": "250m"}}});
    let mut pod = pod(json!({"nodeName": "n1", "serviceAccountName": "sa", "containers": [container]}));
    pod.metadata.labels = serde_json::from_value(json!({"b": "2", "a": "x\"y"})).unwrap();

    for (path, expected) in [
        ("metadata.name", "p"),
        ("metadata.namespace", "ns"),
        ("metadata.labels['b']", "2"),
        ("metadata.labels['none']", ""),
        ("metadata.labels", "a=\"x\\\"y\"\nb=\"2\""),
        ("spec.nodeName", "n1"),
        ("spec.serviceAccountName", "sa"),
        ("status.hostIP", "10.89.0.11"),
        ("status.hostIPs", "10.89.0.11"),
        ("status.podIP", "10.244.1.2"),
        ("status.podIPs", "10.244.1.2,fd00::2"),
    ] {
        assert_eq!(field(&pod, path, &downward_info()).unwrap(), expected, "{path}");
    }

    for (resource, divisor, expected) in [
        ("limits.cpu", "0", "2"),
        ("limits.cpu", "1m", "1500"),
        ("requests.cpu", "1m", "250"),
        ("limits.memory", "1Mi", "100"),
        ("requests.memory", "0", "104857600"),
        ("limits.ephemeral-storage", "1Gi", "100"),
    ] {
        let selector =
            serde_json::from_value(json!({"containerName": "c", "resource": resource, "divisor": divisor})).unwrap();
        assert_eq!(resource_field(&pod, None, &selector, &downward_info()).unwrap(), expected, "{resource} {divisor}");
    }

    let unlimited = serde_json::from_value(json!({"name": "free"})).unwrap();
    let selector = serde_json::from_value(json!({"resource": "limits.memory", "divisor": "1Gi"})).unwrap();
    assert_eq!(
        resource_field(&pod, Some(&unlimited), &selector, &downward_info()).unwrap(),
        "8",
        "allocatable, not capacity"
    );
}
