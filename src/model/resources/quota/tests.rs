use super::*;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ResourceQuotaSpec;
use raftsman_apimachinery::value::set;
use serde_json::{Value, json};

const NOW: &str = "2026-01-02T03:04:05Z";

fn now() -> Timestamp {
    NOW.parse().unwrap()
}

fn evaluator(group: &str, plural: &str) -> Evaluator {
    Evaluator::for_resource(group, plural).unwrap()
}

fn used(evaluator: &Evaluator, object: &Value) -> String {
    let all = evaluator.usage(object, now());
    all.iter().map(|(name, amount)| format!("{name}={amount}")).collect::<Vec<_>>().join(" ")
}

fn quota(name: &str, used: Value, spec: Value) -> Quota {
    let spec: ResourceQuotaSpec = serde_json::from_value(spec).unwrap();
    let rules = Rules::from_spec(&spec);
    let mut all = rules.zero_usage();
    all.extend(parse_resources(&serde_json::from_value(used).unwrap()));
    Quota { name: name.to_owned(), rules, hard: parse_resources(&spec.hard), used: all }
}

fn pod(requests: Value, limits: Value) -> Value {
    let container = json!({ "name": "c", "resources": { "requests": requests, "limits": limits } });
    json!({ "metadata": { "name": "p" }, "spec": { "containers": [container] } })
}

#[test]
fn pod_is_charged_its_requests_until_it_terminates() {
    let pods = evaluator("", "pods");
    let mut pod = pod(
        json!({ "cpu": "100m", "memory": "1Gi", "hugepages-2Mi": "4Mi", "x.io/gpu": "2" }),
        json!({ "memory": "2Gi", "x.io/gpu": "2" }),
    );
    assert_eq!(
        used(&pods, &pod),
        "count/pods=1 cpu=100m hugepages-2Mi=4Mi limits.memory=2Gi memory=1Gi pods=1 requests.cpu=100m requests.hugepages-2Mi=4Mi requests.memory=1Gi requests.x.io/gpu=2"
    );

    for name in ["pods", "count/pods", "requests.ephemeral-storage", "limits.cpu", "requests.x.io/gpu", "hugepages-1Gi"]
    {
        assert!(pods.covers(name), "{name}");
    }
    for name in ["requests.storage", "limits.hugepages-2Mi", "x.io/gpu", "count/podtemplates", "services"] {
        assert!(!pods.covers(name), "{name}");
    }

    let mut replaced = pod.clone();
    set(&mut replaced, "status.conditions", json!([{ "type": "raftsman.io/Replaced", "status": "True" }]));
    assert_eq!(used(&pods, &replaced), "count/pods=1");

    // A terminating pod counts until its deletion timestamp plus the grace period.
    set(&mut pod, "metadata.deletionTimestamp", "2026-01-02T03:04:00Z");
    set(&mut pod, "metadata.deletionGracePeriodSeconds", 5);
    assert!(used(&pods, &pod).contains(" pods=1"));
    set(&mut pod, "metadata.deletionGracePeriodSeconds", 4);
    assert_eq!(used(&pods, &pod), "count/pods=1");

    set(&mut pod, "metadata.deletionGracePeriodSeconds", i64::MAX);
    assert_eq!(pods.expires_at(&pod), None);

    set(&mut pod, "status.phase", "Succeeded");
    assert_eq!(used(&pods, &pod), "count/pods=1");
}

#[test]
fn resized_pod_is_charged_its_actual_resources() {
    let pods = evaluator("", "pods");
    let mut pod = pod(json!({ "cpu": "1" }), json!({}));
    let cpu = |pod: &Value| pods.usage(pod, now())["cpu"].to_string();
    let statuses = |cpu: &str| json!([{ "name": "c", "resources": { "requests": { "cpu": cpu } } }]);

    for (actual, uses) in [("500m", "1"), ("2", "2")] {
        set(&mut pod, "status.containerStatuses", statuses(actual));
        assert_eq!(cpu(&pod), uses);
    }

    set(&mut pod, "status.containerStatuses", statuses("500m"));
    set(
        &mut pod,
        "status.conditions",
        json!([{ "type": "PodResizePending", "status": "True", "reason": "Infeasible" }]),
    );
    assert_eq!(cpu(&pod), "500m");
}

#[test]
fn pod_level_resize_is_charged_the_actual_resources() {
    let mut pod = pod(json!({ "memory": "2Gi" }), json!({}));
    set(&mut pod, "spec.resources", json!({ "requests": { "cpu": "1" } }));
    // The containers are charged by their own status, not by the pod's total.
    set(&mut pod, "status.resources", json!({ "requests": { "cpu": "2", "memory": "3Gi" } }));
    let usage = evaluator("", "pods").usage(&pod, now());
    assert_eq!([usage["cpu"].to_string(), usage["memory"].to_string()], ["2", "2Gi"]);
}

#[test]
fn services_claims_and_devices() {
    let services = evaluator("", "services");
    let ports = json!([{ "port": 80, "nodePort": 30080 }, { "port": 81 }]);
    for (spec, balancers, node_ports) in [
        (json!({ "type": "ClusterIP" }), 0, 0),
        (json!({ "type": "NodePort" }), 0, 2),
        (json!({ "type": "LoadBalancer" }), 1, 2),
        (json!({ "type": "LoadBalancer", "allocateLoadBalancerNodePorts": false }), 1, 1),
    ] {
        let mut service = json!({ "spec": spec });
        service["spec"]["ports"] = ports.clone();
        let expected =
            format!("count/services=1 services=1 services.loadbalancers={balancers} services.nodeports={node_ports}");
        assert_eq!(used(&services, &service), expected, "{service}");
    }

    let mut claim =
        json!({ "spec": { "storageClassName": "gold", "resources": { "requests": { "storage": "1500m" } } } });
    let claims = evaluator("", "persistentvolumeclaims");
    let gold = "gold.storageclass.storage.k8s.io/";
    assert_eq!(
        used(&claims, &claim),
        format!(
            "count/persistentvolumeclaims=1 {gold}persistentvolumeclaims=1 {gold}requests.storage=2 persistentvolumeclaims=1 requests.storage=2"
        )
    );

    set(&mut claim, "status.allocatedResources.storage", "1Gi");
    assert_eq!(claims.usage(&claim, now())["requests.storage"].to_string(), "1Gi");
    assert!(claims.covers(&format!("{gold}requests.storage")) && !claims.covers(&format!("{gold}requests.cpu")));

    let claim = json!({ "spec": { "devices": { "requests": [
        { "exactly": { "deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 2 } },
        { "firstAvailable": [
            { "deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 1 },
            { "deviceClassName": "gpu", "allocationMode": "All" },
        ] },
    ] } } });
    assert_eq!(
        used(&evaluator("resource.k8s.io", "resourceclaims"), &claim),
        "count/resourceclaims.resource.k8s.io=1 gpu.deviceclass.resource.k8s.io/devices=34"
    );
}

#[test]
fn other_kinds_are_counted_except_events() {
    assert_eq!(used(&evaluator("", "secrets"), &Value::Null), "count/secrets=1 secrets=1");
    assert_eq!(used(&evaluator("stable.example.com", "crontabs"), &Value::Null), "count/crontabs.stable.example.com=1");
    assert!(!evaluator("apps", "secrets").covers("secrets"));
    assert_eq!((Evaluator::for_resource("", "events"), Evaluator::for_resource("raftsman", "nodeports")), (None, None));
}

#[test]
fn scopes_select_pods() {
    let pods = evaluator("", "pods");
    let mut pod = pod(json!({}), json!({}));
    set(&mut pod, "spec.activeDeadlineSeconds", 5);
    set(&mut pod, "spec.priorityClassName", "high");
    let term = json!({ "topologyKey": "zone", "namespaceSelector": {} });
    set(
        &mut pod,
        "spec.affinity.podAffinity.preferredDuringSchedulingIgnoredDuringExecution",
        json!([{ "podAffinityTerm": term }]),
    );

    let other = json!({ "spec": { "containers": [{ "resources": { "limits": { "cpu": "1" } } }] } });
    let plain = |scope: &str| json!({ "hard": { "pods": "1" }, "scopes": [scope] });
    let class = |operator: &str, values: Value| {
        let expressions = json!([{ "scopeName": "PriorityClass", "operator": operator, "values": values }]);
        json!({ "hard": { "pods": "1" }, "scopeSelector": { "matchExpressions": expressions } })
    };

    for (spec, expected) in [
        (plain("Terminating"), [true, false]),
        (plain("NotTerminating"), [false, true]),
        (plain("BestEffort"), [true, false]),
        (plain("NotBestEffort"), [false, true]),
        (plain("CrossNamespacePodAffinity"), [true, false]),
        (class("In", json!(["high", "low"])), [true, false]),
        (class("NotIn", json!(["high"])), [false, true]),
        (class("Exists", json!([])), [true, false]),
        (class("DoesNotExist", json!([])), [false, true]),
    ] {
        let rules = quota("q", json!({}), spec.clone()).rules;
        assert_eq!([&pod, &other].map(|pod| rules.matches(&pods, pod)), expected, "{spec}");
        assert!(!rules.matches(&evaluator("", "services"), &json!({})), "{spec}");
    }
}

#[test]
fn exceeding_a_quota_is_forbidden_with_upstream_messages() {
    let pods = evaluator("", "pods");
    let small = pod(json!({ "cpu": "500m", "memory": "1Gi" }), json!({}));
    let write = |new| Write { evaluator: &pods, new, old: None, now: now(), reports_usage: false };
    let all = quota("all", json!({ "cpu": "600m" }), json!({ "hard": { "cpu": "1", "pods": "5", "memory": "8Gi" } }));
    let ending = quota("ending", json!({}), json!({ "hard": { "pods": "0" }, "scopes": ["Terminating"] }));
    let quotas = [ending, all];

    assert_eq!(
        charge(&write(&small), &quotas).unwrap_err(),
        "exceeded quota: all, requested: cpu=500m, used: cpu=600m, limited: cpu=1"
    );

    let unset = pod(json!({ "memory": "1Gi" }), json!({}));
    assert_eq!(charge(&write(&unset), &quotas).unwrap_err(), "failed quota: all: must specify cpu for: c");

    let smaller = pod(json!({ "cpu": "400m", "memory": "1Gi" }), json!({}));
    let charged = charge(&write(&smaller), &quotas).unwrap();
    assert_eq!(charged.len(), 1);
    assert_eq!((charged[0].0, format_resources(&charged[0].1)), (1, "cpu=1 memory=1Gi pods=1".to_owned()));

    // An update is charged its increase, or the full usage if the object newly matches the quota.
    let change = Write { old: Some(&smaller), ..write(&small) };
    assert_eq!(format_resources(&charge(&change, &quotas[1..]).unwrap_or_default()[0].1), "cpu=700m memory=0 pods=0");
    assert_eq!(charge(&Write { old: Some(&small), ..write(&smaller) }, &quotas).unwrap(), []);

    let mut ends = small.clone();
    set(&mut ends, "spec.activeDeadlineSeconds", 5);
    let change = Write { old: Some(&small), ..write(&ends) };
    assert_eq!(
        charge(&change, &quotas).unwrap_err(),
        "exceeded quota: ending, requested: pods=1, used: pods=0, limited: pods=0"
    );
    assert_eq!(charge(&Write { reports_usage: true, ..change }, &quotas).unwrap().len(), 1);
}

fn format_resources(amounts: &Resources) -> String {
    amounts.iter().map(|(name, amount)| format!("{name}={amount}")).collect::<Vec<_>>().join(" ")
}
