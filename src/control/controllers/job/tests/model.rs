//! Model-based test: random events happen to a Job, and its status is checked against the actual results of its pods.

use crate::fixtures::pod_gc;
use crate::job::fixture::{COMPLETE, Fixture};
use crate::job::{IndexSet, JobController, job_pods};
use proptest::prelude::*;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::Controller;
use raftsman_state::Key;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// An event that may occur between two plans.
#[derive(Debug, Clone)]
enum Step {
    Plan,
    /// A plan is made, another step happens, and only some of the plan's chains are executed.
    InterruptedPlan(Box<Step>, usize),
    Run(usize),
    Finish(usize, bool),
    Delete(usize),
    ForceDelete(usize),
    Parallelism(i64),
    Suspend(bool),
    Advance,
    Gc,
}

fn step() -> impl Strategy<Value = Step> {
    let simple = prop_oneof![
        6 => Just(Step::Plan),
        3 => any::<usize>().prop_map(Step::Run),
        4 => (any::<usize>(), prop::bool::weighted(0.7)).prop_map(|(index, succeeded)| Step::Finish(index, succeeded)),
        1 => any::<usize>().prop_map(Step::Delete),
        1 => any::<usize>().prop_map(Step::ForceDelete),
        1 => (0..5_i64).prop_map(Step::Parallelism),
        1 => prop::bool::weighted(0.3).prop_map(Step::Suspend),
        2 => Just(Step::Advance),
        1 => Just(Step::Gc),
    ];
    let torn = (simple.clone(), 0..6_usize).prop_map(|(step, max)| Step::InterruptedPlan(Box::new(step), max));
    prop_oneof![5 => simple, 2 => torn]
}

/// The actual results of pods, tracked alongside the cluster.
struct Model {
    fixture: Fixture,
    indexed: bool,
    /// UIDs of pods that succeeded by themselves, with their index.
    succeeded: BTreeMap<String, String>,
    failed: BTreeSet<String>,
    /// Deleted pods: the controller may or may not count them.
    deleted: BTreeSet<String>,
}

impl Model {
    fn pick(&self, index: usize) -> Option<Key> {
        let pods = self.fixture.pods();
        (!pods.is_empty()).then(|| pods[index % pods.len()].clone())
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Plan => {
                let key = self.fixture.key.clone();
                self.fixture.cluster.step(&JobController::default(), &key);
            }
            Step::InterruptedPlan(between, max) => {
                let now = self.fixture.cluster.now();
                let plan = JobController::default().plan(&self.fixture.cluster.view(), &self.fixture.key, &now);
                self.apply(*between);
                // Chains run concurrently, so any may come first, and the process may die at any action.
                for chain in plan.all_chains().rev().take(max) {
                    let _ = chain.iter().try_for_each(|action| self.fixture.cluster.execute(action));
                }
            }
            Step::Run(index) => {
                if let Some(key) =
                    self.pick(index).filter(|key| self.fixture.cluster.json(key).text("status.phase") == "Pending")
                {
                    self.fixture.run(&key);
                }
            }
            Step::Finish(index, succeeded) => {
                if let Some(key) = self.pick(index) {
                    self.finish(&key, succeeded);
                }
            }
            Step::Delete(index) => {
                if let Some(key) = self.pick(index) {
                    let pod = self.fixture.cluster.json(&key);
                    self.deleted.insert(pod.text("metadata.uid").to_owned());
                    self.fixture.cluster.delete(pod, None, None);
                }
            }
            Step::ForceDelete(index) => {
                if let Some(key) =
                    self.pick(index).filter(|key| self.fixture.cluster.view().get(key).unwrap().meta.deleting)
                {
                    self.deleted.insert(self.fixture.cluster.json(&key).text("metadata.uid").to_owned());
                    let pod = self.fixture.cluster.json(&key);
                    self.fixture.cluster.delete(pod, Some(0), None);
                }
            }
            Step::Parallelism(parallelism) => {
                let key = self.fixture.key.clone();
                self.fixture.cluster.edit(&key, |job| set(job, "spec.parallelism", parallelism));
            }
            Step::Suspend(suspend) => {
                let key = self.fixture.key.clone();
                self.fixture.cluster.edit(&key, |job| set(job, "spec.suspend", suspend));
            }
            Step::Advance => self.fixture.cluster.advance(700),
            Step::Gc => self.fixture.cluster.settle(&[&pod_gc()]),
        }

        self.check();
    }

    fn finish(&mut self, key: &Key, succeeded: bool) {
        let pod = self.fixture.cluster.json(key);
        if pod.text("status.phase") != "Running" {
            return;
        }

        let uid = pod.text("metadata.uid").to_owned();
        let tracked = !pod.list("metadata.finalizers").is_empty();
        if pod.has("metadata.deletionTimestamp") || !tracked {
            self.deleted.insert(uid);
        } else if succeeded {
            let index = pod.at("metadata.annotations")[job_pods::COMPLETION_INDEX].as_str().unwrap_or("").to_owned();
            self.succeeded.insert(uid, index);
        } else {
            self.failed.insert(uid);
        }

        self.fixture.finish(key, if succeeded { 0 } else { 1 });
    }

    /// Invariant: nothing is counted twice, and everything counted has happened.
    fn check(&self) {
        let status = self.fixture.status();

        let succeeded_count = self.fixture.count("succeeded");
        if self.indexed {
            let indexes: BTreeSet<&String> = self.succeeded.values().collect();
            let completed = IndexSet::parse_lenient(status.text("completedIndexes"), 1000);
            assert_eq!(i64::try_from(completed.len()).unwrap(), succeeded_count);
            let deleted = self.deleted.len();
            assert!(completed.len() <= indexes.len() + deleted, "{status}");
        } else {
            assert!(succeeded_count <= i64::try_from(self.succeeded.len() + self.deleted.len()).unwrap(), "{status}");
        }

        let failed_count = self.fixture.count("failed");
        assert!(failed_count <= i64::try_from(self.failed.len() + self.deleted.len()).unwrap(), "{status}");
    }
}

/// Whatever happens and wherever the controller stops, each pod is eventually counted once and the Job completes.
fn check_counts(indexed: bool, completions: i64, steps: Vec<Step>) -> Result<(), TestCaseError> {
    let mode = if indexed { "Indexed" } else { "NonIndexed" };
    let fixture = Fixture::new(json!({
        "completions": completions, "parallelism": 2, "completionMode": mode, "backoffLimit": 1000,
    }));
    let mut model =
        Model { fixture, indexed, succeeded: BTreeMap::new(), failed: BTreeSet::new(), deleted: BTreeSet::new() };

    for step in steps {
        model.apply(step);
    }

    model.apply(Step::Parallelism(3));
    model.apply(Step::Suspend(false));
    for _ in 0..60 {
        model.fixture.settle();
        model.apply(Step::Advance);
        for key in model.fixture.pods() {
            let pod = model.fixture.cluster.json(&key);
            if pod.has("metadata.deletionTimestamp") {
                model.deleted.insert(pod.text("metadata.uid").to_owned());
            }
        }

        model.fixture.finish_terminating();
        for key in model.fixture.active() {
            model.fixture.run(&key);
            model.finish(&key, true);
        }
        model.check();
    }

    model.fixture.settle();
    // A Job whose last pod finishes while suspended completes without resuming.
    let mut conditions = model.fixture.conditions();
    conditions.retain(|condition| !condition.starts_with("Suspended:"));
    prop_assert_eq!(conditions, COMPLETE);
    prop_assert!(model.fixture.count("succeeded") >= completions);
    prop_assert!(model.fixture.status().list("uncountedTerminatedPods.succeeded").is_empty());

    if indexed {
        prop_assert_eq!(model.fixture.count("succeeded"), completions, "each index once");
    } else {
        // Every pod that succeeded by itself is counted; deleted pods may or may not be.
        let min = model.succeeded.len();
        let max = model.succeeded.len() + model.deleted.len();
        let succeeded_count = usize::try_from(model.fixture.count("succeeded")).unwrap();
        prop_assert!((min..=max).contains(&succeeded_count), "{} not in {}..={}", succeeded_count, min, max);
    }

    let min = model.failed.len();
    let max = model.failed.len() + model.deleted.len();
    let failed_count = usize::try_from(model.fixture.count("failed")).unwrap();
    prop_assert!((min..=max).contains(&failed_count), "failed: {} not in {}..={}", failed_count, min, max);

    Ok(())
}

#[test]
fn a_job_completes_although_a_new_pod_is_force_deleted() {
    check_counts(false, 2, vec![Step::Plan, Step::Plan, Step::ForceDelete(0), Step::Run(0), Step::Gc]).unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn completions_are_counted_exactly(indexed: bool, completions in 1..6_i64, steps in prop::collection::vec(step(), 0..100)) {
        check_counts(indexed, completions, steps)?;
    }
}
