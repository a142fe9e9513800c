use super::partial::summarize;
use super::{DnsName, JOB_TRACKING_FINALIZER, Phase, PodSummary};
use crate::pods;
use k8s_openapi::api::core::v1::Pod;
use proptest::prelude::*;
use raftsman_decode::decoded;
use serde_json::{Value, json};

const TIME: &str = "2026-01-02T03:04:05Z";

fn summary(pod: &Value) -> PodSummary {
    summarize(pod.to_string().as_bytes()).unwrap()
}

#[test]
fn a_summary_is_small() {
    assert!(size_of::<PodSummary>() <= 128, "{} bytes", size_of::<PodSummary>());
}

#[test]
fn absent_null_and_escaped_fields_are_accepted() {
    assert_eq!(summary(&json!({})), PodSummary::default());
    let nulls = json!({"metadata": {"deletionTimestamp": null, "annotations": null}, "status": {"conditions": null}});
    assert_eq!(summary(&nulls), PodSummary::default());
    assert_eq!(summarize(br#"{"status":{"phase":"Runn\u0069ng"}}"#).unwrap().phase, Phase::Running);
}

#[test]
fn the_network_has_the_named_ports_of_containers_and_sidecars() {
    let ports = |name: &str, number: i32| json!([{"name": name, "containerPort": number}, {"containerPort": 9}]);
    let mut pod = json!({
        "spec": {
            "hostname": "db-0", "subdomain": "db", "containers": [{"ports": ports("http", 80)}],
            "initContainers": [{"ports": ports("setup", 1)}, {"restartPolicy": "Always", "ports": ports("proxy", 2)}],
        },
        "status": {"podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}, {"ip": "fd00::1"}]},
    });

    let network = summary(&pod).network.unwrap();
    assert_eq!(network.ips().collect::<Vec<_>>(), ["10.0.0.1", "fd00::1"]);
    assert_eq!(["http", "setup", "proxy"].map(|name| network.port(name, "TCP")), [Some(80), None, Some(2)]);
    assert_eq!(network.port("http", "UDP"), None);
    assert_eq!(network.dns_name, Some(Box::new(DnsName { hostname: "db-0".to_owned(), subdomain: "db".to_owned() })));

    pod["status"]["phase"] = json!("Failed");
    assert_eq!(summary(&pod).network, None);
}

#[test]
fn job_and_daemon_fields_are_read() {
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]});
    let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
    let pod = summary(&json!({
        "metadata": {
            "finalizers": ["other", JOB_TRACKING_FINALIZER],
            "annotations": {"batch.kubernetes.io/job-completion-index": "7"},
        },
        "spec": {"affinity": {"nodeAffinity": required}},
        "status": {
            "containerStatuses": [{"restartCount": 2}, {"restartCount": 1}],
            "initContainerStatuses": [{"restartCount": 4}],
        },
    }));

    assert_eq!((pod.job_tracked, pod.completion_index, pod.required_node.as_deref()), (true, Some(7), Some("n1")));
    assert_eq!((pod.max_restarts, pod.total_restarts), (2, 7));
}

proptest! {
    #[test]
    fn a_summary_agrees_with_the_typed_pod(
        phase in prop::option::of(prop::sample::select(vec!["Pending", "Running", "Succeeded", "Failed", "Unknown"])),
        node in prop::option::of(prop::sample::select(vec!["", "n1"])),
        deleting in any::<bool>(),
        conditions in prop::collection::vec(any::<(bool, bool, bool)>(), 0..4),
    ) {
        let conditions: Vec<Value> = conditions.into_iter().map(|(is_ready, is_true, has_time)| {
            let kind = if is_ready { "Ready" } else { "Initialized" };
            let status = if is_true { "True" } else { "False" };
            json!({"type": kind, "status": status, "lastTransitionTime": has_time.then_some(TIME)})
        }).collect();
        let json = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"deletionTimestamp": deleting.then_some(TIME)},
            "spec": {"containers": [], "nodeName": node}, "status": {"phase": phase, "conditions": conditions},
        });

        let pod = summary(&json);
        let typed = decoded::<Pod>(json.to_string().as_bytes()).unwrap();
        prop_assert_eq!((pod.ready, pod.ready_since), (pods::is_ready(&typed), pods::ready_since(&typed)));
        prop_assert_eq!((pod.is_active(), pod.is_terminal()), (pods::is_active(&typed), pods::is_terminal(&typed)));
        prop_assert_eq!(pod.bound, pods::node_name(&typed).is_some());
    }
}
