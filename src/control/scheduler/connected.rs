//! A new leader's preference for connected nodes. It is applied after scoring instead of as a score, because a sum
//! would let it outweigh a weak affinity or a small skew.

use crate::NodeInfo;
use crate::batch::NodeScore;
use crate::cycle_state::CycleState;

/// The most by which a substitute's total score may be lower. With the default weights, this is the difference between
/// two nodes whose free CPU and memory differ by a tenth of their capacity.
const MAX_SCORE_LOSS: i64 = 10;

/// If the node at position `best` is not connected, returns the best connected one that scores nearly as well in total,
/// and no worse for any preference or with the extenders. `scores` is in the order of `nodes`.
pub fn substitute<'a>(
    state: &CycleState<'a>,
    nodes: &[&'a NodeInfo],
    scores: &[NodeScore],
    best: usize,
    extender_score: impl Fn(&NodeInfo) -> i64,
) -> Option<&'a NodeInfo> {
    if state.index.is_connected(nodes[best]) {
        return None;
    }

    let min_total = scores[best].total.saturating_sub(MAX_SCORE_LOSS);
    let candidates: Vec<usize> = (0..nodes.len())
        .filter(|position| scores[*position].total >= min_total && state.index.is_connected(nodes[*position]))
        .collect();
    if candidates.is_empty() {
        return None;
    }

    let mut preferences = state.preference_scores(nodes);
    preferences.push(nodes.iter().map(|node| extender_score(node)).collect());

    candidates
        .into_iter()
        .filter(|position| preferences.iter().all(|preference| preference.get(*position) >= preference.get(best)))
        .max_by_key(|position| scores[*position])
        .map(|position| nodes[position])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::Batch;
    use crate::extender::ExtenderInput;
    use crate::testing::{self, app, node, pod};
    use crate::{Decision, Index, Scheduler};
    use proptest::prelude::*;
    use serde_json::{Value, json};
    use std::sync::Arc;

    #[derive(Debug, Clone)]
    struct TestNode {
        millicpus: u32,
        is_connected: bool,
        /// Matches the pod's weaker node affinity term.
        has_ssd: bool,
        /// Pods that the pod is to be spread from.
        siblings: usize,
    }

    fn test_nodes() -> impl Strategy<Value = Vec<TestNode>> {
        let test_node = (2000..6000_u32, any::<bool>(), any::<bool>(), 0..3_usize).prop_map(
            |(millicpus, is_connected, has_ssd, siblings)| TestNode { millicpus, is_connected, has_ssd, siblings },
        );

        prop::collection::vec(test_node, 1..10)
    }

    /// Nodes are named by their position.
    fn objects(nodes: &[TestNode]) -> Vec<Value> {
        let mut objects = Vec::new();

        for (position, test_node) in nodes.iter().enumerate() {
            let name = position.to_string();
            let labels = json!({"all": "true", "ssd": test_node.has_ssd.to_string()});
            let allocatable = json!({"cpu": format!("{}m", test_node.millicpus)});

            objects.push(node(&name, json!({"metadata": {"labels": labels}, "status": {"allocatable": allocatable}})));
            objects.extend((0..test_node.siblings).map(|number| app(&format!("p{name}-{number}"), "web", &name)));
        }

        objects
    }

    /// The preferences are weak: each separates nodes by fewer points than [`MAX_SCORE_LOSS`].
    fn pending_pod(name: &str, has_affinity: bool, is_spread: bool) -> Value {
        let mut spec = json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": "500m"}}}]});

        if has_affinity {
            let term = |key: &str, weight: u8| {
                let expression = json!({"key": key, "operator": "In", "values": ["true"]});
                json!({"weight": weight, "preference": {"matchExpressions": [expression]}})
            };
            let terms = [term("all", 99), term("ssd", 1)];
            spec["affinity"] = json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}});
        }

        if is_spread {
            spec["topologySpreadConstraints"] = json!([{
                "maxSkew": 100, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway",
                "labelSelector": {"matchLabels": {"app": "web"}},
            }]);
        }

        pod(name, json!({"spec": spec}))
    }

    fn set_connected(index: &mut Index, nodes: &[TestNode]) {
        let nodes = nodes.to_vec();
        index.is_connected = Some(Arc::new(move |name: &str| nodes[name.parse::<usize>().unwrap()].is_connected));
    }

    fn position(decision: &Decision) -> usize {
        let Decision::Bind(name) = decision else { panic!("{decision:?}") };
        name.parse().unwrap()
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]
        #[test]
        fn substitute_is_connected_nearly_as_good_and_no_less_preferred(
            nodes in test_nodes(),
            has_affinity: bool,
            is_spread: bool,
        ) {
            let mut cluster = testing::cluster(objects(&nodes));
            cluster.put(pending_pod("new", has_affinity, is_spread));
            let pod = testing::pod_info(&cluster, "new");
            let scheduler = Scheduler::default();
            let mut index = testing::index(&cluster);

            let best = position(&scheduler.schedule(&index, &pod, ExtenderInput::default()));
            set_connected(&mut index, &nodes);
            let chosen = position(&scheduler.schedule(&index, &pod, ExtenderInput::default()));

            let infos: Vec<&NodeInfo> = (0..nodes.len()).map(|n| index.nodes.find(&n.to_string()).unwrap()).collect();
            let scores = CycleState::new(scheduler.plugins(), &pod, &index).unwrap().rank(&infos, |_| 0);
            let is_acceptable = |other: &usize| {
                nodes[*other].is_connected
                    && scores[*other].total >= scores[best].total - MAX_SCORE_LOSS
                    && (!has_affinity || nodes[*other].has_ssd >= nodes[best].has_ssd)
                    && (!is_spread || nodes[*other].siblings <= nodes[best].siblings)
            };

            match (0..nodes.len()).filter(is_acceptable).map(|other| scores[other].total).max() {
                Some(total) if !nodes[best].is_connected => {
                    prop_assert!(is_acceptable(&chosen));
                    prop_assert_eq!(scores[chosen].total, total);
                }
                _ => prop_assert_eq!(chosen, best),
            }
        }
    }

    #[test]
    fn batch_avoids_a_node_that_is_not_connected() {
        let test_node = |millicpus, is_connected| TestNode { millicpus, is_connected, has_ssd: false, siblings: 0 };

        for (is_connected, expected) in [(true, [0, 1]), (false, [0, 0])] {
            let nodes = [test_node(5000, true), test_node(4000, is_connected)];
            let mut cluster = testing::cluster(objects(&nodes));
            let mut index = testing::index(&cluster);
            set_connected(&mut index, &nodes);

            let scheduler = Scheduler::default();
            let mut batch = Batch::default();
            let chosen = ["first", "second"].map(|name| {
                cluster.put(pending_pod(name, false, false));
                let pod = testing::pod_info(&cluster, name);

                let node = position(&batch.schedule(&scheduler, &index, &pod, ExtenderInput::default()));
                index.assume(&pod, &node.to_string(), crate::Assumption::UntilNextSync);
                node
            });

            assert_eq!(chosen, expected);
        }
    }

    #[test]
    fn extender_score_is_never_overridden() {
        let test_node = |is_connected| TestNode { millicpus: 4000, is_connected, has_ssd: false, siblings: 0 };
        let nodes = [test_node(false), test_node(true)];
        let mut cluster = testing::cluster(objects(&nodes));
        cluster.put(pending_pod("new", false, false));
        let pod = testing::pod_info(&cluster, "new");
        let mut index = testing::index(&cluster);
        set_connected(&mut index, &nodes);

        let scheduler = Scheduler::default();
        let state = CycleState::new(scheduler.plugins(), &pod, &index).unwrap();
        let infos = ["0", "1"].map(|name| index.nodes.find(name).unwrap());

        for (points, expected) in [(0, Some("1")), (1, None)] {
            let extender_score = |node: &NodeInfo| if &*node.name == "0" { points } else { 0 };
            let scores = state.rank(&infos, extender_score);

            assert_eq!(substitute(&state, &infos, &scores, 0, extender_score).map(|node| &*node.name), expected);
        }
    }
}
