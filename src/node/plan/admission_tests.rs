//! Node × its pods × one more → whether it is taken.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use super::fixture::pod;
use super::{Claim, admit};
use serde_json::{Value, json};

fn asks(requests: Value) -> Value {
    json!({"containers": [{"name": "c", "image": "a", "resources": {"requests": requests}}]})
}

fn listens(port: Value) -> Value {
    json!({"containers": [{"name": "c", "image": "a", "ports": [port]}]})
}

/// What a node of two processors says to the last of these pods, which has the others already.
fn answer(specs: &[Value]) -> String {
    let node = json!({"metadata": {"name": "n1", "labels": {"disk": "fast"}},
        "status": {"allocatable": {"cpu": "2", "memory": "1Gi", "pods": "3"}}});
    let node = serde_json::from_value(node).unwrap();
    let pods: Vec<_> = specs.iter().cloned().map(pod).collect();
    let claims: Vec<Claim> = pods.iter().map(Claim::of).collect();
    let (own, others) = claims.split_last().unwrap();
    match admit(pods.last().unwrap(), own, &others.iter().collect::<Vec<_>>(), &node) {
        Ok(()) => "taken".to_owned(),
        Err(rejection) => format!("{}: {}", rejection.reason, rejection.message),
    }
}

#[test]
fn a_node_gives_no_more_than_it_has() {
    let (cpu, most) = (|cpu: &str| asks(json!({ "cpu": cpu })), i64::MAX.to_string());
    assert_eq!(answer(&[cpu("1500m"), cpu("500m")]), "taken");
    assert_eq!(
        answer(&[cpu("1500m"), cpu("501m")]),
        "OutOfcpu: Node didn't have enough resource: cpu, requested: 501, used: 1500, capacity: 2000"
    );
    assert_eq!(
        answer(&[asks(json!({ "memory": most }))]),
        format!(
            "OutOfmemory: Node didn't have enough resource: memory, requested: {most}, used: 0, capacity: 1073741824"
        )
    );
    assert_eq!(answer(&[cpu("3"), cpu("0")]), "taken", "nothing is always there");
    assert_eq!(answer(&[asks(json!({"example.com/card": "1"}))]), "taken", "it is not the node's to give");
    let idle = || asks(json!({}));
    assert_eq!(answer(&[idle(), idle(), idle()]), "taken");
    assert!(answer(&[idle(), idle(), idle(), idle()]).starts_with("OutOfpods: "));
}

#[test]
fn a_port_of_the_machine_has_one_pod() {
    let web = || listens(json!({"containerPort": 80, "hostPort": 8080}));
    let taken = "NodePorts: Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports";
    assert_eq!(answer(&[web(), web()]), taken);
    for (port, expected) in [
        (json!({"containerPort": 80, "hostPort": 8081}), "taken"),
        (json!({"containerPort": 80, "hostPort": 8080, "protocol": "UDP"}), "taken"),
        (json!({"containerPort": 80, "hostPort": 8080, "hostIP": "10.0.0.1"}), taken),
        (json!({"containerPort": 8080}), "taken"),
    ] {
        assert_eq!(answer(&[web(), listens(port.clone())]), expected, "{port}");
    }
    let at = |ip: &str| listens(json!({"containerPort": 80, "hostPort": 8080, "hostIP": ip}));
    assert_eq!(answer(&[at("10.0.0.1"), at("10.0.0.2")]), "taken");
    let mut host = listens(json!({"containerPort": 8080}));
    host["hostNetwork"] = json!(true);
    assert_eq!(answer(&[web(), host]), taken);
}

#[test]
fn labels_of_the_node_are_looked_at() {
    let selects = |disk: &str| json!({"nodeSelector": {"disk": disk}, "containers": [{"name": "c", "image": "a"}]});
    assert_eq!(answer(&[selects("fast")]), "taken");
    assert_eq!(
        answer(&[selects("slow")]),
        "NodeAffinity: Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector"
    );
}

#[test]
fn a_pod_for_another_system_is_not_taken() {
    let of = |name: &str| json!({"os": {"name": name}, "containers": [{"name": "c", "image": "a"}]});
    assert_eq!(answer(&[of("linux")]), "taken");
    assert!(answer(&[of("windows")]).starts_with("PodOSNotSupported: "));
}

#[test]
fn a_no_execute_taint_rejects_api_pods_that_do_not_tolerate_it() {
    let reason = |effect: &str, toleration: Value, source: &str| {
        let node = json!({"spec": {"taints": [{"key": "k", "value": "v", "effect": effect}]}});
        let mut pod = pod(json!({"tolerations": [toleration], "containers": []}));
        pod.metadata.annotations = Some([("kubernetes.io/config.source".to_owned(), source.to_owned())].into());
        let verdict = admit(&pod, &Claim::of(&pod), &[], &serde_json::from_value(node).unwrap());
        verdict.err().map(|rejection| rejection.reason)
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
