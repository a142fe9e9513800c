mod extremes;
mod reservation;

use super::*;
use crate::config::PluginArgs;
use crate::testing::{app, cluster, decide, in_zone, index, merged, node, outcome, pod, pod_info};
use serde_json::{Value, json};

fn owned(name: &str, node: &str, cpu: &str) -> Value {
    let spec = json!({"nodeName": node, "containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]});
    pod(name, json!({"metadata": {"labels": {"app": "web"}}, "spec": spec}))
}

#[test]
fn message_counts_nodes_by_reason_and_explains_preemption() {
    let nodes = vec![
        node("a", json!({"spec": {"taints": [{"key": "k", "value": "v", "effect": "NoExecute"}]}})),
        node("b", json!({"spec": {"taints": [{"key": "k", "value": "v", "effect": "NoSchedule"}]}})),
        node("c", json!({"status": {"allocatable": {"cpu": "1"}}})),
        owned("q", "c", "1"),
    ];
    let requests = json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "1"}}}]}});

    let Decision::Unschedulable { message, plugins, .. } = decide(nodes, pod("p", requests)) else {
        panic!("expected the pod to be unschedulable")
    };
    assert_eq!(
        message,
        "0/3 nodes are available: 1 Insufficient cpu, 2 node(s) had untolerated taint {k: v}. preemption: 0/3 nodes are \
         available: 1 No preemption victims found for incoming pod, 2 Preemption is not helpful for scheduling."
    );

    let rejected = ["TaintToleration", "NodeResourcesFit", "InterPodAffinity"].map(|name| {
        plugins::all(&PluginArgs::default())
            .iter()
            .position(|plugin| plugin.name() == name)
            .is_some_and(|plugin| plugins.contains(plugin))
    });
    assert_eq!(rejected, [true, true, false]);

    assert_eq!(outcome(Vec::new(), pod("p", json!({}))), "no nodes available to schedule pods");
}

#[test]
fn each_score_plugin_breaks_a_tie() {
    let two = || vec![node("a", json!({})), node("b", json!({}))];
    let with = |objects: Vec<Value>| two().into_iter().chain(objects).collect::<Vec<_>>();
    let plain = || {
        pod(
            "p",
            json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "big"}]}}),
        )
    };

    let preferred = |kind: &str, key: &str, term: Value| {
        let terms = json!([{"weight": 5, key: term}]);
        merged(
            plain(),
            &json!({"spec": {"affinity": {kind: {"preferredDuringSchedulingIgnoredDuringExecution": terms}}}}),
        )
    };

    let on_b = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["b"]}]});
    let near = |label: &str| json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": label}}});
    let mut fan = merged(
        preferred("podAffinity", "podAffinityTerm", near("web")),
        &json!({"metadata": {"name": "fan", "labels": {"app": "fan"}}}),
    );
    fan["spec"]["nodeName"] = "b".into();

    let soft = json!({"spec": {"taints": [{"key": "k", "effect": "PreferNoSchedule"}]}});
    let image = json!({"status": {"images": [{"names": ["big:latest"], "sizeBytes": 1_900_000_000}]}});
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "s", "namespace": "x"}, "spec": {"selector": {"app": "web"}},
    });
    let spread = json!([{
        "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": {"app": "web"}},
    }]);

    for (case, objects, new) in [
        ("least allocated", with(vec![owned("h", "a", "3")]), plain()),
        ("taints", vec![node("a", soft), node("b", json!({}))], plain()),
        ("node affinity", two(), preferred("nodeAffinity", "preference", on_b)),
        ("affinity", with(vec![app("h", "db", "b")]), preferred("podAffinity", "podAffinityTerm", near("db"))),
        ("anti-affinity", with(vec![app("h", "db", "a")]), preferred("podAntiAffinity", "podAffinityTerm", near("db"))),
        ("affinity of existing pods", with(vec![fan]), plain()),
        ("image locality", vec![node("a", json!({})), node("b", image)], plain()),
        ("default spreading by Service", with(vec![app("h", "web", "a"), service]), plain()),
        (
            "spreading",
            with(vec![app("h", "web", "a")]),
            merged(plain(), &json!({"spec": {"topologySpreadConstraints": spread}})),
        ),
    ] {
        assert_eq!(outcome(objects, new), "b", "{case}");
    }
}

#[test]
fn replicas_spread_over_zones_before_nodes() {
    let set = json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": "r", "namespace": "x", "uid": "own"},
        "spec": {"selector": {"matchLabels": {"app": "web"}}},
    });
    let owners =
        json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "own", "controller": true}]);
    let own = json!({"metadata": {"labels": {"app": "web"}, "ownerReferences": owners}});
    let mut objects = vec![in_zone("a", "one"), in_zone("b", "one"), in_zone("c", "two"), set];
    objects.extend(["h1", "h2", "h3", "h4"].map(|name| merged(app(name, "web", "a"), &own)));
    assert_eq!(outcome(objects, pod("p", own)), "c");
}

#[test]
fn sampled_search_spreads_pods_over_many_nodes() {
    let nodes = (0..300).map(|n| in_zone(&format!("n{n:03}"), &format!("z{}", n % 3))).collect();
    let mut cluster = cluster(nodes);
    let index = index(&cluster);

    let mut used = std::collections::BTreeSet::new();
    for n in 0..60 {
        cluster.put(pod(&format!("p{n}"), json!({})));
        let Decision::Bind(node) =
            Scheduler::default().schedule(&index, &pod_info(&cluster, &format!("p{n}")), ExtenderInput::default())
        else {
            panic!("expected the pod to be bound")
        };
        used.insert(node);
    }

    assert!(used.len() > 30, "{used:?}");
}

#[test]
fn deleted_node_is_forgotten_with_its_last_pod() {
    let mut cluster = cluster(vec![node("a", json!({})), app("p", "web", "a")]);
    let mut index = Index::default();
    let mut pending = crate::SchedulingQueue::default();
    let keys: Vec<_> = [(&objects::NODES, "", "a"), (&objects::PODS, "x", "p")]
        .map(|(resource, namespace, name)| raftsman_state::Key::new(resource, namespace, name))
        .into();
    index.sync(&cluster.view(), &mut pending);

    cluster.remove(&keys[0]);
    index.sync(&cluster.view(), &mut pending);
    assert_eq!((index.nodes.len(), index.nodes.slot_count()), (0, 1), "the pod still counts in case the node returns");

    cluster.remove(&keys[1]);
    index.sync(&cluster.view(), &mut pending);
    assert_eq!(index.nodes.slot_count(), 0);
}
