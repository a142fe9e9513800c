use super::*;
use crate::extender::ExtenderInput;
use crate::testing::{self, in_zone, merged, pod};
use crate::{Decision, Scheduler};
use proptest::prelude::*;
use raftsman_apimachinery::value::set;
use serde_json::{Value, json};

#[derive(Debug, Clone)]
enum Op {
    /// Adds a bound pod (number, app, node). The number selects its constraints.
    Place(u8, u8, u8),
    Remove(u8),
    Terminate(u8),
    /// Moves a node to a zone, recreating it if it was removed.
    Move(u8, u8),
    RemoveNode(u8),
    Taint(u8, bool),
    Label(u8),
}

fn any_op() -> impl Strategy<Value = Op> {
    prop_oneof![
        6 => (0..24_u8, 0..3_u8, 0..6_u8).prop_map(|(pod, app, node)| Op::Place(pod, app, node)),
        2 => (0..24_u8).prop_map(Op::Remove),
        1 => (0..24_u8).prop_map(Op::Terminate),
        1 => (0..6_u8, 0..3_u8).prop_map(|(node, zone)| Op::Move(node, zone)),
        1 => (0..6_u8).prop_map(Op::RemoveNode),
        1 => (0..6_u8, any::<bool>()).prop_map(|(node, tainted)| Op::Taint(node, tainted)),
        1 => (0..2_u8).prop_map(Op::Label),
    ]
}

/// A pod with inter-pod constraints selected by `kind`.
fn constrained_pod(name: &str, app: u8, kind: u8) -> Value {
    let selector = json!({"matchLabels": {"app": app.to_string()}});
    let zone = "topology.kubernetes.io/zone";
    let term = |key: &str| json!({"topologyKey": key, "labelSelector": selector});
    let constraint = |when: &str, key: &str| json!({"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": when, "labelSelector": selector});
    let required = |kind: &str, term: Value| json!({"affinity": {kind: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}});
    let preferred = |kind: &str, term: Value| {
        let weighted = json!([{"weight": 7, "podAffinityTerm": term}]);
        json!({"affinity": {kind: {"preferredDuringSchedulingIgnoredDuringExecution": weighted}}})
    };

    let spec = match kind % 8 {
        0 => json!({}),
        1 => required("podAntiAffinity", term("kubernetes.io/hostname")),
        2 => required("podAffinity", term(zone)),
        3 => json!({"topologySpreadConstraints": [constraint("DoNotSchedule", zone)]}),
        4 => {
            json!({"topologySpreadConstraints": [constraint("ScheduleAnyway", "kubernetes.io/hostname"), constraint("ScheduleAnyway", zone)]})
        }
        5 => preferred("podAntiAffinity", term(zone)),
        6 => required("podAffinity", merged(term(zone), &json!({"namespaceSelector": {"matchLabels": {"team": "t"}}}))),
        _ => preferred("podAffinity", term("kubernetes.io/hostname")),
    };

    pod(name, json!({"metadata": {"labels": {"app": app.to_string()}}, "spec": spec}))
}

fn outcome(decision: Decision) -> String {
    match decision {
        Decision::Bind(node) => node.to_string(),
        Decision::CallExtenders(ask) => format!("asks {ask:?}"),
        Decision::Unschedulable { message, .. } => message,
    }
}

#[test]
fn node_changes_do_not_rebuild_the_search_order() {
    let mut cluster = testing::cluster(Vec::new());
    let mut index = Index::default();
    let mut queue = SchedulingQueue::default();

    for (name, zone) in [("e", "z1"), ("d", "z2"), ("c", "z1"), ("b", "z3"), ("a", "z1"), ("b", "z2")] {
        cluster.put(in_zone(name, zone));
        index.sync(&cluster.view(), &mut queue);
        assert!(!index.nodes.order.is_built());
    }

    let names = |index: &Index| index.nodes.iter().map(|node| node.name.to_string()).collect::<Vec<_>>();
    assert_eq!(names(&index), ["a", "b", "c", "d", "e"]);

    cluster.remove(&Key::new(&objects::NODES, "", "a"));
    index.sync(&cluster.view(), &mut queue);
    assert_eq!(index.nodes.len(), 4);
    assert_eq!(names(&index), ["c", "b", "e", "d"]);
}

#[test]
fn taints_invalidate_only_constraints_that_honor_them() {
    for (policy, is_reused, zones) in [("Ignore", true, 2), ("Honor", false, 1)] {
        let mut spreading = constrained_pod("p", 0, 3);
        spreading["spec"]["topologySpreadConstraints"][0]["nodeTaintsPolicy"] = json!(policy);
        let mut cluster = testing::cluster(vec![in_zone("n1", "z1"), in_zone("n2", "z2"), spreading]);

        let placement = testing::pod_info(&cluster, "p").placement.clone().unwrap();
        let constraint = &placement.spread[0];
        let domains = |index: &Index| index.domains.get(&index.nodes, constraint, &[constraint.key()], &placement);

        let mut index = testing::index(&cluster);
        let before = domains(&index);

        let taints = json!([{"key": "k", "effect": "NoSchedule"}]);
        cluster.edit(&Key::new(&objects::NODES, "", "n2"), |node| set(node, "spec.taints", taints));
        index.sync(&cluster.view(), &mut SchedulingQueue::default());

        let after = domains(&index);
        assert_eq!((Arc::ptr_eq(&before, &after), after.count), (is_reused, zones), "{policy}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    #[test]
    fn incremental_index_decides_like_a_rebuilt_one(ops in prop::collection::vec(any_op(), 1..60)) {
        let namespace = |team: &str| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "x", "labels": {"team": team}}});
        let mut cluster = testing::cluster((0..6).map(|n| in_zone(&format!("n{n}"), &format!("z{}", n % 3))).collect());
        cluster.put(namespace("t"));
        for kind in 0..8 {
            cluster.put(constrained_pod(&format!("asks-{kind}"), kind % 3, kind));
        }

        let mut index = Index::default();
        let mut queue = SchedulingQueue::default();
        for op in ops {
            let pod_key = |pod: u8| Key::new(&objects::PODS, "x", &format!("p{pod}"));
            let node_key = |node: u8| Key::new(&objects::NODES, "", &format!("n{node}"));
            let exists = |key: &Key| cluster.view().get(key).is_some();

            match op {
                Op::Place(number, app, node) if !exists(&pod_key(number)) => {
                    let mut placed = constrained_pod(&format!("p{number}"), app, number);
                    set(&mut placed, "spec.nodeName", format!("n{node}"));
                    cluster.put(placed);
                }
                Op::Remove(number) => cluster.remove(&pod_key(number)),
                Op::Terminate(number) if exists(&pod_key(number)) => {
                    cluster.edit(&pod_key(number), |pod| {
                        set(pod, "metadata.deletionTimestamp", "2026-01-02T03:04:05Z");
                        set(pod, "metadata.deletionGracePeriodSeconds", 30);
                    });
                }
                Op::Move(node, zone) => {
                    cluster.put(in_zone(&format!("n{node}"), &format!("z{zone}")));
                }
                Op::RemoveNode(node) => cluster.remove(&node_key(node)),
                Op::Taint(node, tainted) if exists(&node_key(node)) => {
                    let taints = if tainted { json!([{"key": "k", "effect": "NoSchedule"}]) } else { json!([]) };
                    cluster.edit(&node_key(node), |node| set(node, "spec.taints", taints));
                }
                Op::Label(team) => {
                    cluster.put(namespace(if team == 0 { "t" } else { "u" }));
                }
                _ => {}
            }

            index.sync(&cluster.view(), &mut queue);
            let fresh = testing::index(&cluster);
            for kind in 0..8 {
                let info = testing::pod_info(&cluster, &format!("asks-{kind}"));
                let decide = |index: &Index| outcome(Scheduler::default().schedule(index, &info, ExtenderInput::default()));
                prop_assert_eq!(decide(&index), decide(&fresh), "asks-{}", kind);
            }
        }
    }
}
