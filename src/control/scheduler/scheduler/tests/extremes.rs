//! Tests with the largest quantities that the API allows.

use crate::amounts::{Amounts, CPU, MEMORY};
use crate::cycle_state::CycleState;
use crate::extender::ExtenderInput;
use crate::{Scheduler, SchedulerDriver, plugins, testing};
use k8s_openapi::api::core::v1::Pod;
use raftsman_decode::decoded;
use raftsman_reconciler::testing::extremes;
use raftsman_reconciler::{Controller, objects, pods};

#[test]
fn no_plugin_overflows_and_plan_size_is_bounded() {
    let all = plugins::all(&crate::config::PluginArgs::default());
    let mut skipped: Vec<&dyn plugins::Plugin> = all.iter().map(|plugin| &**plugin).collect();

    for seed in 0..20 {
        let mut cluster = extremes::cluster(seed);
        let driver = SchedulerDriver::default();
        for _ in 0..3 {
            let now = cluster.now();
            let plan = driver.plan(&cluster.view(), &driver.all_keys(&cluster.view())[0], &now);
            extremes::check_size(&cluster, &plan, &format!("seed {seed}"));
            extremes::execute_some(&mut cluster, &plan);
            cluster.advance(70);
        }

        let scheduler = Scheduler::default();
        // The driver catches plugin panics, so call each plugin directly.
        let view = cluster.view();
        let index = testing::index(&cluster);
        let nodes: Vec<_> = index.nodes.iter().collect();
        assert_eq!(nodes.len(), view.list(&objects::NODES, None).count());

        let mut used = Amounts::default();
        for object in view.list(&objects::PODS, None) {
            let pod = object.typed(decoded::<Pod>).unwrap();
            let info = testing::pod_info(&cluster, object.key.name());
            skipped.retain(|plugin| !matches!(plugin.pre_filter(&info, &index), plugins::PreFilterResult::Evaluate(_)));

            if let Ok(mut state) = CycleState::new(scheduler.plugins(), &info, &index) {
                nodes.iter().for_each(|node| drop(state.filter(node, node)));
                for scores in state.scores(&nodes) {
                    assert!(scores.iter().all(|scores| (0..=plugins::MAX_NODE_SCORE).contains(scores)), "{scores:?}");
                }
            }

            scheduler.schedule(&index, &info, ExtenderInput::default());
            if pods::node_name(&pod) == Some("n0") && !pods::is_terminal(&pod) {
                used.add(&info.requests);
            }
        }

        for resource in [CPU, MEMORY] {
            assert_eq!(index.nodes.find("n0").unwrap().used.get(resource), used.get(resource), "seed {seed}");
        }
    }

    let skipped: Vec<&str> = skipped.iter().map(|plugin| plugin.name()).collect();
    assert!(skipped.is_empty(), "add a pod to `extremes::cluster` that exercises these plugins: {skipped:?}");
}

#[test]
fn huge_requests_are_subtracted_exactly() {
    let amounts = |cpu: &str| {
        let cpu = k8s_openapi::apimachinery::pkg::api::resource::Quantity(cpu.to_owned());
        Amounts::from_list(Some(&[(CPU.to_owned(), cpu)].into()))
    };

    let mut used = amounts("2");
    for _ in 0..3 {
        used.add(&amounts("9223372036854775807"));
    }
    for _ in 0..3 {
        used.subtract(&amounts("9223372036854775807"));
    }

    assert_eq!(used.get(CPU), 2000);
}
