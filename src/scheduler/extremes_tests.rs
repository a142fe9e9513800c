//! Amounts as large as the API lets them be.
#![allow(clippy::unwrap_used, clippy::panic)]

use crate::amounts::{Amounts, CPU, MEMORY};
use crate::opinions::Outside;
use crate::panel::Panel;
use crate::{Scheduler, SchedulerDriver, rules, testing};
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::kind::read;
use raftsman_controllers::testing::extremes;
use raftsman_controllers::{Controller, objects, pods};

#[test]
fn no_rule_overflows_and_no_plan_is_larger_than_what_exists() {
    let all = rules::all(&crate::config::Arguments::default());
    let mut silent: Vec<&dyn rules::Rule> = all.iter().map(|rule| &**rule).collect();
    for seed in 0..20 {
        let mut cluster = extremes::cluster(seed);
        let driver = SchedulerDriver::default();
        for _ in 0..3 {
            let now = cluster.now();
            let plan = driver.plan(&cluster.view(), &driver.all(&cluster.view())[0], &now);
            extremes::check_size(&cluster, &plan, &format!("seed {seed}"));
            extremes::begin(&mut cluster, &plan);
            cluster.pass(70);
        }
        let scheduler = Scheduler::default();
        // The driver goes on after a rule that panics, so each is asked directly.
        let view = cluster.view();
        let index = testing::index(&cluster);
        let nodes: Vec<_> = index.nodes.iter().collect();
        assert_eq!(nodes.len(), view.list(&objects::NODES, None).count());
        let mut used = Amounts::default();
        for object in view.list(&objects::PODS, None) {
            let pod = object.typed(read::<Pod>).unwrap();
            let demand = testing::demand(&cluster, object.key.name());
            silent.retain(|rule| !matches!(rule.prepare(&demand, &index), rules::Prepared::Judge(_)));
            if let Ok(mut panel) = Panel::new(scheduler.seats(), &demand, &index) {
                nodes.iter().for_each(|node| drop(panel.refuse(node, node)));
                for points in panel.scores(&nodes) {
                    assert!(points.iter().all(|points| (0..=rules::BEST).contains(points)), "{points:?}");
                }
            }
            scheduler.schedule(&index, &demand, Outside::default());
            if pods::node_name(&pod) == Some("n0") && !pods::is_terminal(&pod) {
                used.add(&demand.requests);
            }
        }
        for resource in [CPU, MEMORY] {
            assert_eq!(index.nodes.find("n0").unwrap().used.get(resource), used.get(resource), "seed {seed}");
        }
    }
    let silent: Vec<&str> = silent.iter().map(|rule| rule.name()).collect();
    assert!(silent.is_empty(), "give `extremes::cluster` a pod that these rules judge: {silent:?}");
}

#[test]
fn what_an_enormous_pod_took_is_free_again_when_it_goes() {
    let amounts = |cpu: &str| {
        let cpu = k8s_openapi::apimachinery::pkg::api::resource::Quantity(cpu.to_owned());
        Amounts::of(Some(&[(CPU.to_owned(), cpu)].into()))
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
