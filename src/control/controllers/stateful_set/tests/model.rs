//! Model-based test of a StatefulSet on two nodes that may be partitioned: no identity ever runs twice.

use crate::fixtures::pod_gc;
use crate::stateful_set::fixture::{Fixture, pod_key, web};
use crate::stateful_set::{StatefulSetController, identity};
use proptest::prelude::*;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::objects::{NODES, PODS};
use raftsman_reconciler::{Controller, Plan};
use raftsman_state::Key;
use serde_json::json;
use std::collections::BTreeMap;

/// An event that may occur between two plans.
#[derive(Debug, Clone)]
enum Step {
    Plan,
    /// A plan is executed only after another step has happened.
    DelayedPlan(Box<Step>),
    Scale(i64),
    Image(u8),
    Delete(usize),
    Crash(usize),
    Start(usize),
    /// A node stops a terminating pod's containers and deletes the pod.
    Terminate(usize),
    Partition(usize),
    Reconnect(usize),
    Gc,
}

fn step() -> impl Strategy<Value = Step> {
    let simple = prop_oneof![
        6 => Just(Step::Plan),
        1 => (0..4_i64).prop_map(Step::Scale),
        1 => (1..4_u8).prop_map(Step::Image),
        1 => any::<usize>().prop_map(Step::Delete),
        1 => any::<usize>().prop_map(Step::Crash),
        5 => any::<usize>().prop_map(Step::Start),
        4 => any::<usize>().prop_map(Step::Terminate),
        1 => (0..2_usize).prop_map(Step::Partition),
        2 => (0..2_usize).prop_map(Step::Reconnect),
        1 => Just(Step::Gc),
    ];

    let late = simple.clone().prop_map(|step| Step::DelayedPlan(Box::new(step)));
    prop_oneof![6 => simple, 1 => late]
}

/// Two nodes whose containers keep running while partitioned.
struct Model {
    fixture: Fixture,
    ordered: bool,
    /// Containers that run: pod uid to identity and node.
    running: BTreeMap<String, (String, usize)>,
    partitioned: [bool; 2],
}

impl Model {
    fn new(ordered: bool) -> Self {
        let mut set_ = web(2);
        set(&mut set_, "spec.podManagementPolicy", if ordered { "OrderedReady" } else { "Parallel" });
        let mut fixture = Fixture::new(set_);
        fixture.cluster.put(json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": "n2"},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        }));
        Self { fixture, ordered, running: BTreeMap::new(), partitioned: [false; 2] }
    }

    fn pick(&self, index: usize) -> Option<Key> {
        let names = self.fixture.pods();
        (!names.is_empty()).then(|| pod_key(&names[index % names.len()]))
    }

    fn apply(&mut self, step: Step) {
        let controller = StatefulSetController::default();

        match step {
            Step::Plan => {
                let key = self.fixture.key.clone();
                let plan = self.fixture.cluster.step(&controller, &key);
                self.check(&plan);
            }
            Step::DelayedPlan(between) => {
                let now = self.fixture.cluster.now();
                let plan = controller.plan(&self.fixture.cluster.view(), &self.fixture.key, &now);
                self.apply(*between);
                for chain in plan.all_chains() {
                    let _ = chain.iter().try_for_each(|action| self.fixture.cluster.execute(action));
                }
            }
            Step::Scale(size) => self.fixture.edit("spec.replicas", size),
            Step::Image(image) => self.fixture.set_image(&format!("i:{image}")),
            Step::Delete(index) => {
                if let Some(key) = self.pick(index) {
                    let pod = self.fixture.cluster.json(&key);
                    self.fixture.cluster.delete(pod, None, None);
                }
            }
            Step::Start(index) => {
                if let Some(key) = self.pick(index) {
                    self.start(&key, index);
                }
            }
            Step::Crash(index) => {
                if let Some(key) = self.pick(index) {
                    let uid = self.fixture.cluster.view().get(&key).unwrap().meta.uid.to_string();
                    if self.running.get(&uid).is_some_and(|(_, node)| !self.partitioned[*node]) {
                        self.running.remove(&uid);
                        self.fixture.cluster.edit(&key, |pod| set(pod, "status.phase", "Failed"));
                    }
                }
            }
            Step::Terminate(index) => {
                if let Some(key) = self.pick(index) {
                    self.terminate(&key);
                }
            }
            Step::Partition(node) => self.set_reachable(node, false),
            Step::Reconnect(node) => self.set_reachable(node, true),
            Step::Gc => self.fixture.cluster.settle(&[&pod_gc()]),
        }

        let mut names: Vec<&String> = self.running.values().map(|(name, _)| name).collect();
        let all = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), all, "an identity runs twice: {:?}", self.running);
    }

    fn terminate(&mut self, key: &Key) {
        let object = self.fixture.cluster.view().get(key).unwrap().clone();
        let node = self.running.get(&*object.meta.uid).map(|(_, node)| *node);
        if object.meta.deleting && node.is_none_or(|node| !self.partitioned[node]) {
            self.running.remove(&*object.meta.uid);
            self.fixture.cluster.remove(key);
        }
    }

    fn start(&mut self, key: &Key, index: usize) {
        let object = self.fixture.cluster.view().get(key).unwrap().clone();
        let json = self.fixture.cluster.json(key);
        if object.meta.deleting || json.text("status.phase") != "Pending" {
            return;
        }
        let node = index / 7 % 2;
        if !self.partitioned[node] {
            self.running.insert(object.meta.uid.to_string(), (key.name().to_owned(), node));
            self.fixture.cluster.edit(key, |pod| set(pod, "spec.nodeName", format!("n{}", node + 1)));
            self.fixture.cluster.run_pod(key, true);
        }
    }

    fn set_reachable(&mut self, node: usize, reachable: bool) {
        self.partitioned[node] = !reachable;
        let ready = if reachable { "True" } else { "Unknown" };
        self.fixture.cluster.edit(&Key::new(&NODES, "", &format!("n{}", node + 1)), |node| {
            set(node, "status.conditions", json!([{"type": "Ready", "status": ready}]));
        });
    }

    /// An ordered StatefulSet creates a pod only when all lower ones are ready, and changes one pod at a time.
    fn check(&self, plan: &Plan) {
        if !self.ordered {
            return;
        }

        let ordinals = |verb: &str| -> Vec<i64> {
            let pods = plan.actions().filter(|action| action.verb() == verb && action.key().resource == *PODS);
            pods.map(|action| identity::split(action.key().name()).unwrap().1).collect()
        };
        let created = ordinals("create");
        let deleted = ordinals("delete");
        assert!(created.len() + deleted.len() <= 1, "{plan}");

        for ordinal in created.iter().flat_map(|created| 0..*created) {
            let pod = self.fixture.cluster.json(&pod_key(&format!("web-{ordinal}")));
            assert!(raftsman_api::pod::is_ready(&pod) && !pod.has("metadata.deletionTimestamp"), "{plan}");
        }
    }

    /// Reconnects both nodes and runs until everything converges.
    fn heal(&mut self) {
        self.set_reachable(0, true);
        self.set_reachable(1, true);

        for _ in 0..200 {
            let before = self.fixture.cluster.view().revision();
            self.fixture.settle();
            for (index, name) in self.fixture.pods().into_iter().enumerate() {
                let key = pod_key(&name);
                if self.fixture.cluster.view().get(&key).unwrap().meta.deleting {
                    self.terminate(&key);
                } else {
                    self.start(&key, index);
                }
            }

            if self.fixture.cluster.view().revision() == before {
                return;
            }
        }

        panic!("did not converge");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]
    /// Whatever happens, no identity runs twice, order is kept, and the StatefulSet converges to its spec.
    #[test]
    fn identities_are_unique_and_ordered(ordered: bool, steps in prop::collection::vec(step(), 0..80)) {
        let mut model = Model::new(ordered);
        for step in steps {
            model.apply(step);
        }

        model.heal();
        let desired = model.fixture.cluster.json(&model.fixture.key).int("spec.replicas").unwrap();
        let expected: Vec<String> = (0..desired).map(|ordinal| format!("web-{ordinal}")).collect();
        prop_assert_eq!(model.fixture.pods(), expected);
        let image = model.fixture.cluster.json(&model.fixture.key).list("spec.template.spec.containers")[0].text("image").to_owned();
        prop_assert!(model.fixture.images().iter().all(|pod_image| *pod_image == image));
        prop_assert_eq!(model.fixture.status().int("readyReplicas").unwrap_or(0), desired);
    }
}
