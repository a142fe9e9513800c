use crate::testing::{decide, merged, node, pod};
use crate::{Decision, Preemption};
use serde_json::{Value, json};

/// A bound pod with a priority and a request for some of its node's 4 CPUs.
fn running(name: &str, node: &str, priority: i32, cpu: i32) -> Value {
    let mut pod = incoming(priority, cpu);
    pod["metadata"] = json!({"name": name, "namespace": "x", "labels": {"app": name}});
    pod["spec"]["nodeName"] = node.into();
    pod
}

fn incoming(priority: i32, cpu: i32) -> Value {
    let requests = json!({"cpu": cpu.to_string()});
    pod(
        "p",
        json!({"spec": {"priority": priority, "containers": [{"name": "c", "resources": {"requests": requests}}]}}),
    )
}

/// The chosen node and its victims, as text.
fn victims(objects: Vec<Value>, new: Value) -> String {
    match decide(objects, new) {
        Decision::Bind(node) => format!("fits {node}"),
        Decision::CallExtenders(ask) => format!("asks {ask:?}"),
        Decision::Unschedulable { preemption: Preemption::Victims { node, victims }, .. } => {
            let names: Vec<&str> = victims.iter().map(|victim| victim.key.name()).collect();
            format!("{node}: {}", names.join(" "))
        }
        Decision::Unschedulable { message, .. } => message.split_once("preemption: ").unwrap().1.to_owned(),
    }
}

fn nodes(names: &[&str]) -> Vec<Value> {
    names.iter().map(|name| node(name, json!({}))).collect()
}

fn with(names: &[&str], pods: Vec<Value>) -> Vec<Value> {
    nodes(names).into_iter().chain(pods).collect()
}

#[test]
fn preempts_fewest_and_lowest_priority_pods() {
    let one = || with(&["a"], vec![running("low", "a", 1, 1), running("mid", "a", 2, 1), running("high", "a", 3, 2)]);
    assert_eq!(victims(one(), incoming(10, 1)), "a: low");
    assert_eq!(victims(one(), incoming(10, 2)), "a: mid low");
    assert_eq!(victims(one(), incoming(3, 1)), "a: low");
    let none = "0/1 nodes are available: 1 No preemption victims found for incoming pod.";
    assert_eq!(victims(one(), incoming(1, 1)), none);
    assert_eq!(victims(one(), incoming(2, 2)), "0/1 nodes are available: 1 Insufficient cpu.");
    assert_eq!(victims(one(), incoming(10, 5)), "0/1 nodes are available: 1 Preemption is not helpful for scheduling.");
    let mut non_preempting = incoming(10, 1);
    non_preempting["spec"]["preemptionPolicy"] = "Never".into();
    assert_eq!(victims(one(), non_preempting), "not eligible due to preemptionPolicy=Never.");
}

#[test]
fn chooses_node_with_least_disruption() {
    let two = |b: Vec<Value>| with(&["a", "b"], [vec![running("a1", "a", 2, 4)], b].concat());
    assert_eq!(victims(two(vec![running("b1", "b", 1, 4)]), incoming(10, 4)), "b: b1", "the lowest priority");
    let many = two(vec![running("b1", "b", 2, 2), running("b2", "b", 1, 2)]);
    assert_eq!(victims(many, incoming(10, 4)), "a: a1", "the fewest");
    let mut young = running("b1", "b", 2, 4);
    young["status"]["startTime"] = "2026-01-02T00:00:00Z".into();
    let mut old = two(vec![young]);
    old[2]["status"]["startTime"] = "2026-01-01T00:00:00Z".into();
    assert_eq!(victims(old, incoming(10, 4)), "b: b1", "the most recently started");
}

#[test]
fn respects_disruption_budgets_when_possible() {
    let budget = |app: &str, allowed: i32| {
        json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": app, "namespace": "x"},
            "spec": {"selector": {"matchLabels": {"app": app}}}, "status": {"disruptionsAllowed": allowed},
        })
    };

    let two = |budget: Value| with(&["a", "b"], vec![running("a1", "a", 1, 4), running("b1", "b", 5, 4), budget]);
    assert_eq!(victims(two(budget("a1", 0)), incoming(10, 4)), "b: b1");
    assert_eq!(victims(two(budget("a1", 1)), incoming(10, 4)), "a: a1");

    // The budget is violated if there is no alternative.
    let one = with(&["a"], vec![running("a1", "a", 1, 2), running("a2", "a", 2, 2), budget("a1", 0)]);
    assert_eq!(
        victims(one.clone(), incoming(10, 2)),
        "a: a2",
        "the higher-priority pod, because no budget protects it"
    );
    assert_eq!(victims(one, incoming(10, 4)), "a: a2 a1");
}

#[test]
fn preempts_for_anti_affinity_and_topology_spread() {
    let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "shy"}}});
    let anti_affinity = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    let new = merged(incoming(10, 1), &json!({"spec": {"affinity": anti_affinity}}));
    let objects = || with(&["a"], vec![running("shy", "a", 1, 1), running("other", "a", 0, 1)]);
    assert_eq!(victims(objects(), new), "a: shy");

    let constraint = json!([{
        "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "shy"}},
    }]);
    let change = json!({"metadata": {"labels": {"app": "shy"}}, "spec": {"topologySpreadConstraints": constraint}});
    let mut with_cordoned = objects();
    with_cordoned.push(node("b", json!({"spec": {"unschedulable": true}})));
    assert_eq!(victims(with_cordoned, merged(incoming(10, 1), &change)), "a: shy");
}
