use crate::testing::{app, in_zone, merged, node, outcome, pod};
use serde_json::{Value, json};

/// Node `n1` with 1 CPU, 1Gi and capacity for 3 pods, running a pod that uses 400m and port 80.
fn node_with_pod(change: &Value) -> Vec<Value> {
    let base = node(
        "n1",
        json!({
            "metadata": {"labels": {"disk": "ssd", "size": "7"}},
            "status": {"allocatable": {
                "cpu": "1", "memory": "1Gi", "pods": "3", "ephemeral-storage": "10Gi", "example.org/gpu": "2", "hugepages-2Mi": "4Mi",
            }},
        }),
    );

    let existing = json!({"spec": {"nodeName": "n1", "containers": [{
        "name": "c", "resources": {"requests": {"cpu": "400m"}},
        "ports": [{"containerPort": 1, "hostPort": 80, "hostIP": "10.0.0.1", "protocol": "TCP"}],
    }]}});

    vec![merged(base, change), pod("held", existing)]
}

fn requesting(requests: Value) -> Value {
    json!({"containers": [{"name": "c", "resources": {"requests": requests}}]})
}

fn port(ip: &str, protocol: &str, number: i32) -> Value {
    json!({"containers": [{"name": "c", "ports": [{"containerPort": 1, "hostPort": number, "hostIP": ip, "protocol": protocol}]}]})
}

fn node_affinity(term: Value) -> Value {
    json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}})
}

fn labelled(key: &str, operator: &str, values: Value) -> Value {
    node_affinity(json!({"matchExpressions": [{"key": key, "operator": operator, "values": values}]}))
}

fn named(names: Value) -> Value {
    node_affinity(json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": names}]}))
}

#[test]
fn node_filters_report_their_reasons() {
    let none = json!({});
    let tainted = json!({"spec": {"taints": [{"key": "k", "value": "v", "effect": "NoSchedule"}]}});
    let soft = json!({"spec": {"taints": [{"key": "k", "effect": "PreferNoSchedule"}]}});
    let cordoned = json!({"spec": {"unschedulable": true}});
    let full = json!({"status": {"allocatable": {"pods": "1"}}});

    let selector = "1 node(s) didn't match Pod's node affinity/selector.";
    let ports = "1 node(s) didn't have free ports for the requested pod ports.";
    let taint = "1 node(s) had untolerated taint {k: v}.";

    let init = |policy: Value, cpu: &str| {
        let mut spec = requesting(json!({"cpu": "400m"}));
        spec["initContainers"] =
            json!([{"name": "i", "restartPolicy": policy, "resources": {"requests": {"cpu": cpu}}}]);
        spec
    };

    let cases = [
        (&none, json!({}), "n1"),
        (&none, requesting(json!({"cpu": "600m"})), "n1"),
        (&none, requesting(json!({"cpu": "601m"})), "1 Insufficient cpu."),
        (&none, requesting(json!({"cpu": "2", "memory": "2Gi"})), "1 Insufficient cpu, 1 Insufficient memory."),
        (&none, requesting(json!({"ephemeral-storage": "11Gi"})), "1 Insufficient ephemeral-storage."),
        (&none, requesting(json!({"example.org/gpu": "2"})), "n1"),
        (&none, requesting(json!({"example.org/gpu": "3"})), "1 Insufficient example.org/gpu."),
        (&none, requesting(json!({"example.org/fpga": "1"})), "1 Insufficient example.org/fpga."),
        (&none, requesting(json!({"hugepages-2Mi": "6Mi"})), "1 Insufficient hugepages-2Mi."),
        (&full, json!({}), "1 Too many pods."),
        (&none, init(Value::Null, "700m"), "1 Insufficient cpu."),
        (&none, init(json!("Always"), "300m"), "1 Insufficient cpu."),
        (&none, json!({"overhead": {"cpu": "700m"}}), "1 Insufficient cpu."),
        (&none, merged(requesting(json!({"cpu": "2"})), &json!({"resources": {"requests": {"cpu": "500m"}}})), "n1"),
        (&none, json!({"nodeSelector": {"disk": "ssd"}}), "n1"),
        (&none, json!({"nodeSelector": {"disk": "hdd"}}), selector),
        (&none, labelled("disk", "In", json!(["ssd"])), "n1"),
        (&none, labelled("disk", "NotIn", json!(["ssd"])), selector),
        (&none, labelled("none", "NotIn", json!(["ssd"])), "n1"),
        (&none, labelled("none", "Exists", json!([])), selector),
        (&none, labelled("none", "DoesNotExist", json!([])), "n1"),
        (&none, labelled("size", "Gt", json!(["6"])), "n1"),
        (&none, labelled("size", "Lt", json!(["7"])), selector),
        (&none, named(json!(["n1"])), "n1"),
        (&none, named(json!(["n2"])), "1 node(s) didn't satisfy plugin(s) [NodeAffinity]."),
        (&tainted, json!({}), taint),
        (&tainted, json!({"tolerations": [{"key": "k", "operator": "Equal", "value": "v"}]}), "n1"),
        (&tainted, json!({"tolerations": [{"key": "k", "value": "w"}]}), taint),
        (&soft, json!({}), "n1"),
        (&cordoned, json!({}), "1 node(s) were unschedulable."),
        (&cordoned, json!({"tolerations": [{"operator": "Exists"}]}), "n1"),
        (&none, port("", "TCP", 80), ports),
        (&none, port("10.0.0.1", "TCP", 80), ports),
        (&none, port("10.0.0.2", "TCP", 80), "n1"),
        (&none, port("", "UDP", 80), "n1"),
        (&none, port("", "TCP", 81), "n1"),
    ];

    for (change, spec, expected) in cases {
        assert_eq!(outcome(node_with_pod(change), pod("p", json!({"spec": spec.clone()}))), expected, "{spec}");
    }
}

#[test]
fn shrinking_container_keeps_its_actual_requests() {
    let with = |now: &str| {
        let mut objects = node_with_pod(&json!({}));
        let statuses = json!([{"name": "c", "resources": {"requests": {"cpu": now}}}]);
        objects[1]["status"]["containerStatuses"] = statuses;
        outcome(objects, pod("p", json!({"spec": requesting(json!({"cpu": "600m"}))})))
    };
    assert_eq!([with("400m"), with("100m"), with("900m")], ["n1", "n1", "1 Insufficient cpu."]);
}

/// A pod with the label `app: web` and one term of affinity or anti-affinity to pods with `app: APP`.
fn pod_with_term(kind: &str, app: &str, key: &str, overrides: Value) -> Value {
    let term = merged(json!({"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": key}), &overrides);
    let affinity = json!({kind: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    pod("p", json!({"metadata": {"labels": {"app": "web"}}, "spec": {"affinity": affinity}}))
}

const ZONE: &str = "topology.kubernetes.io/zone";
const HOST: &str = "kubernetes.io/hostname";

#[test]
fn required_pod_affinity_and_anti_affinity() {
    let zones = |pods: &[(&str, &str)]| -> Vec<Value> {
        let mut all =
            vec![in_zone("a1", "a"), in_zone("b1", "b"), node("bare", json!({"spec": {"unschedulable": true}}))];
        all.extend(pods.iter().enumerate().map(|(n, (label, node))| app(&format!("q{n}"), label, node)));
        all
    };
    let near = |label: &str| pod_with_term("podAffinity", label, ZONE, json!({}));
    let apart = |label: &str| pod_with_term("podAntiAffinity", label, ZONE, json!({}));

    assert_eq!(outcome(zones(&[("db", "b1")]), near("db")), "b1");
    assert_eq!(outcome(zones(&[("db", "b1")]), apart("db")), "a1");

    let unmet = "1 node(s) were unschedulable, 2 node(s) didn't match pod affinity rules.";
    assert_eq!(outcome(zones(&[("other", "b1")]), near("db")), unmet);
    let taken = "1 node(s) were unschedulable, 2 node(s) didn't match pod anti-affinity rules.";
    assert_eq!(outcome(zones(&[("db", "a1"), ("db", "b1")]), apart("db")), taken);

    // The first pod of a self-affine group may go anywhere; the second follows it.
    assert!(["a1", "b1"].contains(&outcome(zones(&[]), near("web")).as_str()));
    assert_eq!(outcome(zones(&[("web", "b1")]), near("web")), "b1");

    // Pods in other namespaces count if the term selects the namespace by name or label.
    let elsewhere = |overrides: Value| {
        let mut objects = zones(&[]);
        let namespace =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "y", "labels": {"team": "t"}}});
        let other = merged(app("o", "db", "b1"), &json!({"metadata": {"namespace": "y"}}));
        objects.extend([namespace, other]);
        outcome(objects, pod_with_term("podAffinity", "db", ZONE, overrides))
    };

    assert_eq!(elsewhere(json!({})), unmet);
    assert_eq!(elsewhere(json!({"namespaces": ["y"]})), "b1");
    assert_eq!(elsewhere(json!({"namespaceSelector": {"matchLabels": {"team": "t"}}})), "b1");
    assert_eq!(elsewhere(json!({"namespaceSelector": {"matchLabels": {"team": "u"}}})), unmet);
    assert_eq!(elsewhere(json!({"namespaceSelector": {}})), "b1");
}

#[test]
fn anti_affinity_of_existing_pods_applies_to_incoming_pods() {
    let mut repelling = pod_with_term("podAntiAffinity", "web", HOST, json!({}));
    repelling["metadata"]["name"] = "shy".into();
    repelling["spec"]["nodeName"] = "a".into();
    let objects = || vec![node("a", json!({})), repelling.clone()];
    let plain = |label: &str| pod("p", json!({"metadata": {"labels": {"app": label}}}));
    assert_eq!(outcome(objects(), plain("web")), "1 node(s) didn't satisfy existing pods anti-affinity rules.");
    assert_eq!(outcome(objects(), plain("db")), "a");
}

#[test]
fn match_label_keys_use_the_pods_own_labels() {
    let version = |name: &str, version: &str, node: &str| {
        merged(app(name, "web", node), &json!({"metadata": {"labels": {"version": version}}}))
    };
    let objects = || vec![node("a", json!({})), node("b", json!({})), version("o", "1", "a"), version("n", "2", "b")];
    let with = |kind: &str, overrides: Value| {
        let new = pod_with_term(kind, "web", HOST, overrides);
        merged(new, &json!({"metadata": {"labels": {"version": "2"}}}))
    };
    assert_eq!(outcome(objects(), with("podAntiAffinity", json!({"matchLabelKeys": ["version"]}))), "a");
    assert_eq!(outcome(objects(), with("podAntiAffinity", json!({"mismatchLabelKeys": ["version"]}))), "b");
}

/// A pod with `app: web` and one constraint over zones.
fn spread(change: Value) -> Value {
    let constraint = merged(
        json!({
            "maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": {"app": "web"}},
        }),
        &change,
    );
    pod("p", json!({"metadata": {"labels": {"app": "web"}}, "spec": {"topologySpreadConstraints": [constraint]}}))
}

#[test]
fn required_topology_spread() {
    let zones = || vec![in_zone("a1", "a"), in_zone("b1", "b")];
    let with = |pods: &[&str]| -> Vec<Value> {
        let pods = pods.iter().enumerate().map(|(n, node)| app(&format!("q{n}"), "web", node));
        zones().into_iter().chain(pods).collect()
    };

    assert_eq!(outcome(with(&["a1"]), spread(json!({}))), "b1");
    assert!(
        ["a1", "b1"].contains(
            &outcome(with(&["a1"]), spread(json!({"maxSkew": 2, "labelSelector": {"matchLabels": {"app": "web"}}})))
                .as_str()
        )
    );

    // An empty zone that the pod cannot use still counts towards the skew.
    let mut tainted = with(&["a1"]);
    tainted[1]["spec"]["taints"] = json!([{"key": "k", "effect": "NoSchedule"}]);
    let rejected = "1 node(s) didn't match pod topology spread constraints, 1 node(s) had untolerated taint {k: }.";
    assert_eq!(outcome(tainted.clone(), spread(json!({}))), rejected);
    assert_eq!(outcome(tainted, spread(json!({"nodeTaintsPolicy": "Honor"}))), "a1");

    // A zone excluded by the node selector does not count, unless `nodeAffinityPolicy` is `Ignore`.
    let selects = |policy: Value| merged(spread(policy), &json!({"spec": {"nodeSelector": {HOST: "a1"}}}));
    assert_eq!(outcome(with(&["a1"]), selects(json!({}))), "a1");
    let rejected =
        "1 node(s) didn't match Pod's node affinity/selector, 1 node(s) didn't match pod topology spread constraints.";
    assert_eq!(outcome(with(&["a1"]), selects(json!({"nodeAffinityPolicy": "Ignore"}))), rejected);

    // With fewer domains than `minDomains`, the global minimum is zero.
    let two = "2 node(s) didn't match pod topology spread constraints.";
    assert_eq!(outcome(with(&["a1", "b1"]), spread(json!({"minDomains": 3}))), two);
    assert_ne!(outcome(with(&["a1", "b1"]), spread(json!({"minDomains": 2}))), two);

    let missing = "1 node(s) didn't match pod topology spread constraints (missing required label).";
    assert_eq!(outcome(vec![node("a", json!({}))], spread(json!({}))), missing);

    // Only pods of the same version are counted.
    let versioned =
        merged(spread(json!({"matchLabelKeys": ["version"]})), &json!({"metadata": {"labels": {"version": "2"}}}));
    let mut old = with(&["a1"]);
    old[2]["metadata"]["labels"]["version"] = "1".into();
    old.push(merged(app("n", "web", "b1"), &json!({"metadata": {"labels": {"version": "2"}}})));
    assert_eq!(outcome(old, versioned), "a1");
}

#[test]
fn volume_restrictions_zones_and_limits() {
    let disk = |name: &str, node: &str, read_only: bool| {
        let volume = json!({"name": "d", "gcePersistentDisk": {"pdName": "one", "readOnly": read_only}});
        let mut pod = pod(name, json!({"spec": {"volumes": [volume]}}));
        if !node.is_empty() {
            pod["spec"]["nodeName"] = node.into();
        }
        pod
    };
    let nodes = || vec![node("a", json!({}))];
    let with = |existing: Value| nodes().into_iter().chain([existing]).collect::<Vec<_>>();

    assert_eq!(outcome(with(disk("h", "a", false)), disk("p", "", true)), "1 node(s) had no available disk.");
    assert_eq!(outcome(with(disk("h", "a", true)), disk("p", "", true)), "a");

    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data", "namespace": "x"},
        "spec": {"accessModes": ["ReadWriteOncePod"], "volumeName": "v"}, "status": {"phase": "Bound"},
    });
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "v", "labels": {ZONE: "b__c"}},
        "spec": {"csi": {"driver": "d.example", "volumeHandle": "1"}},
    });

    let uses = |name: &str, node: &str| {
        let mut pod =
            pod(name, json!({"spec": {"volumes": [{"name": "d", "persistentVolumeClaim": {"claimName": "data"}}]}}));
        if !node.is_empty() {
            pod["spec"]["nodeName"] = node.into();
        }
        pod
    };
    let objects = || vec![in_zone("a1", "a"), in_zone("b1", "b"), claim.clone(), volume.clone()];

    assert_eq!(outcome(objects(), uses("p", "")), "b1");

    let mut taken = objects();
    taken.push(uses("h", "b1"));
    let used = "2 node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod.";
    assert_eq!(outcome(taken, uses("p", "")), used);

    let mut limited = objects();
    limited.push(json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "metadata": {"name": "b1"},
        "spec": {"drivers": [{"name": "d.example", "nodeID": "b1", "allocatable": {"count": 0}}]},
    }));
    assert_eq!(
        outcome(limited, uses("p", "")),
        "1 node(s) exceed max volume count, 1 node(s) had no available volume zone."
    );
}

#[test]
fn provisioning_respects_topology_and_capacity() {
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "fast"},
        "provisioner": "d.example", "volumeBindingMode": "WaitForFirstConsumer",
        "allowedTopologies": [{"matchLabelExpressions": [{"key": ZONE, "values": ["a", "b"]}]}],
    });
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data", "namespace": "x"},
        "spec": {"storageClassName": "fast", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "5Gi"}}},
    });

    let user =
        || pod("p", json!({"spec": {"volumes": [{"name": "d", "persistentVolumeClaim": {"claimName": "data"}}]}}));
    let objects = |nodes: &[(&str, &str)]| {
        let nodes = nodes.iter().map(|(name, zone)| in_zone(name, zone));
        nodes.chain([class.clone(), claim.clone()]).collect::<Vec<_>>()
    };

    assert_eq!(outcome(objects(&[("b1", "b"), ("c1", "c")]), user()), "b1");
    let nowhere = "1 node(s) didn't find available persistent volumes to bind.";
    assert_eq!(outcome(objects(&[("c1", "c")]), user()), nowhere);

    let mut counted = objects(&[("a1", "a"), ("b1", "b")]);
    counted.push(json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": {"name": "d.example"},
        "spec": {"storageCapacity": true}}));
    assert_eq!(outcome(counted.clone(), user()), "2 node(s) did not have enough free storage.");

    for (zone, capacity) in [("a", "4Gi"), ("b", "6Gi")] {
        counted.push(json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSIStorageCapacity",
            "metadata": {"name": zone, "namespace": "x"}, "storageClassName": "fast", "capacity": capacity,
            "nodeTopology": {"matchLabels": {ZONE: zone}}}));
    }
    assert_eq!(outcome(counted, user()), "b1");
}
