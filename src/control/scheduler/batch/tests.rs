use super::*;
use crate::Assumption;
use crate::testing::{self, merged, node, pod};
use proptest::prelude::*;
use serde_json::{Value, json};

/// The spec shared by all pods of a batch.
fn pod_spec(kind: u8) -> Value {
    let cpu = |cpu: &str| json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu, "memory": "100Mi"}}}]}});
    let preferred = json!([{"weight": 9, "preference": {"matchExpressions": [{"key": "disk", "operator": "Exists"}]}}]);

    match kind {
        0 => json!({}),
        1 => cpu("300m"),
        2 => merged(cpu("1"), &json!({"spec": {"nodeSelector": {"disk": "ssd"}}})),
        3 => json!({"spec": {"containers": [{"name": "c", "ports": [{"containerPort": 1, "hostPort": 80}]}]}}),
        _ => {
            let affinity = json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}});
            merged(cpu("200m"), &json!({"spec": {"affinity": affinity}}))
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]
    /// Each pod of a batch gets a node with the best score that a full search would find.
    #[test]
    fn batched_pods_score_as_well_as_unbatched(
        nodes in prop::collection::vec((1..9_u8, any::<bool>(), any::<bool>()), 1..12),
        kinds in prop::collection::vec(0..5_u8, 1..4),
    ) {
        let mut cluster = testing::cluster(nodes.iter().enumerate().map(|(position, (cpus, ssd, soft))| {
            let mut change = json!({"status": {"allocatable": {"cpu": cpus.to_string()}}});
            if *ssd {
                change["metadata"]["labels"]["disk"] = "ssd".into();
            }
            if *soft {
                change["spec"]["taints"] = json!([{"key": "k", "effect": "PreferNoSchedule"}]);
            }
            node(&format!("n{position}"), change)
        }).collect());

        let mut index = testing::index(&cluster);
        let scheduler = Scheduler::default();
        let mut batch = Batch::default();

        for (round, kind) in kinds.iter().enumerate() {
            for number in 0..15 {
                let name = format!("p{round}-{number}");
                cluster.put(pod(&name, pod_spec(*kind)));
                let info = testing::pod_info(&cluster, &name);

                let (unbatched, scores) = scheduler.search(&index, &info, ExtenderInput::default());
                match batch.schedule(&scheduler, &index, &info, ExtenderInput::default()) {
                    Decision::Bind(node) => {
                        let score_of = |id: NodeId| scores.iter().find(|score| score.node == id).map(|score| score.total);
                        let best = scores.iter().map(|score| score.total).max();
                        prop_assert_eq!(score_of(index.nodes.find(&node).unwrap().id), best, "{} to {}", name, node);
                        index.assume(&info, &node, Assumption::UntilNextSync);
                    }
                    _ => prop_assert!(matches!(unbatched, Decision::Unschedulable { .. }), "{} fits", name),
                }
            }
        }
    }
}
