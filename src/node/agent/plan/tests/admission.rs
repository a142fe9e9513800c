//! Tests for node admission.

use crate::plan::fixture::pod;
use crate::plan::{PodFootprint, admit};
use serde_json::{Value, json};

fn with_requests(requests: Value) -> Value {
    json!({"containers": [{"name": "c", "image": "a", "resources": {"requests": requests}}]})
}

fn with_port(port: Value) -> Value {
    json!({"containers": [{"name": "c", "image": "a", "ports": [port]}]})
}

/// Admits the last pod to a two-CPU node that already runs the others.
fn admit_last(specs: &[Value]) -> String {
    let node = json!({"metadata": {"name": "n1", "labels": {"disk": "fast"}},
        "status": {"allocatable": {"cpu": "2", "memory": "1Gi", "pods": "3"}}});
    let node = serde_json::from_value(node).unwrap();
    let pods: Vec<_> = specs.iter().cloned().map(pod).collect();
    let claims: Vec<PodFootprint> = pods.iter().map(PodFootprint::from_pod).collect();
    let (own, others) = claims.split_last().unwrap();
    match admit(pods.last().unwrap(), own, &others.iter().collect::<Vec<_>>(), &node) {
        Ok(()) => "taken".to_owned(),
        Err(rejection) => format!("{}: {}", rejection.reason, rejection.message),
    }
}

#[test]
fn rejects_pod_exceeding_allocatable() {
    let cpu = |cpu: &str| with_requests(json!({ "cpu": cpu }));
    let limit = i64::MAX.to_string();

    assert_eq!(admit_last(&[cpu("1500m"), cpu("500m")]), "taken");
    assert_eq!(
        admit_last(&[cpu("1500m"), cpu("501m")]),
        "OutOfcpu: Node didn't have enough resource: cpu, requested: 501, used: 1500, capacity: 2000"
    );
    assert_eq!(
        admit_last(&[with_requests(json!({ "memory": limit }))]),
        format!(
            "OutOfmemory: Node didn't have enough resource: memory, requested: {limit}, used: 0, capacity: 1073741824"
        )
    );

    assert_eq!(admit_last(&[cpu("3"), cpu("0")]), "taken", "a zero request always fits");
    assert_eq!(
        admit_last(&[with_requests(json!({"example.com/card": "1"}))]),
        "taken",
        "resources that the node does not list are not checked"
    );

    let idle = || with_requests(json!({}));
    assert_eq!(admit_last(&[idle(), idle(), idle()]), "taken");
    assert!(admit_last(&[idle(), idle(), idle(), idle()]).starts_with("OutOfpods: "));
}

#[test]
fn rejects_conflicting_host_port() {
    let web = || with_port(json!({"containerPort": 80, "hostPort": 8080}));
    let conflict = "NodePorts: Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports";
    assert_eq!(admit_last(&[web(), web()]), conflict);

    for (port, expected) in [
        (json!({"containerPort": 80, "hostPort": 8081}), "taken"),
        (json!({"containerPort": 80, "hostPort": 8080, "protocol": "UDP"}), "taken"),
        (json!({"containerPort": 80, "hostPort": 8080, "hostIP": "10.0.0.1"}), conflict),
        (json!({"containerPort": 8080}), "taken"),
    ] {
        assert_eq!(admit_last(&[web(), with_port(port.clone())]), expected, "{port}");
    }

    let at = |ip: &str| with_port(json!({"containerPort": 80, "hostPort": 8080, "hostIP": ip}));
    assert_eq!(admit_last(&[at("10.0.0.1"), at("10.0.0.2")]), "taken");

    let mut host = with_port(json!({"containerPort": 8080}));
    host["hostNetwork"] = json!(true);
    assert_eq!(admit_last(&[web(), host]), conflict);
}

#[test]
fn checks_node_selector() {
    let selects = |disk: &str| json!({"nodeSelector": {"disk": disk}, "containers": [{"name": "c", "image": "a"}]});
    assert_eq!(admit_last(&[selects("fast")]), "taken");
    assert_eq!(
        admit_last(&[selects("slow")]),
        "NodeAffinity: Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector"
    );
}

#[test]
fn rejects_pod_for_other_os() {
    let with_os = |name: &str| json!({"os": {"name": name}, "containers": [{"name": "c", "image": "a"}]});
    assert_eq!(admit_last(&[with_os("linux")]), "taken");
    assert!(admit_last(&[with_os("windows")]).starts_with("PodOSNotSupported: "));
}

#[test]
fn a_no_execute_taint_rejects_api_pods_that_do_not_tolerate_it() {
    let reason = |effect: &str, toleration: Value, source: &str| {
        let node = json!({"spec": {"taints": [{"key": "k", "value": "v", "effect": effect}]}});
        let mut pod = pod(json!({"tolerations": [toleration], "containers": []}));
        pod.metadata.annotations = Some([("kubernetes.io/config.source".to_owned(), source.to_owned())].into());
        let result = admit(&pod, &PodFootprint::from_pod(&pod), &[], &serde_json::from_value(node).unwrap());
        result.err().map(|rejection| rejection.reason)
    };

    for (toleration, admitted) in [
        (json!({"operator": "Exists"}), true),
        (json!({"key": "k", "value": "v"}), true),
        (json!({"key": "k", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5}), true),
        (json!({"key": "k", "value": "other"}), false),
        (json!({"key": "other", "operator": "Exists"}), false),
        (json!({"key": "k", "operator": "Exists", "effect": "NoSchedule"}), false),
    ] {
        let expected = (!admitted).then(|| "TaintToleration".to_owned());
        assert_eq!(reason("NoExecute", toleration.clone(), "api"), expected, "{toleration}");
    }

    assert_eq!(reason("NoSchedule", json!({"key": "other"}), "api"), None);
    assert_eq!(reason("NoExecute", json!({"key": "other"}), "http"), None, "static pods are exempt");
}
