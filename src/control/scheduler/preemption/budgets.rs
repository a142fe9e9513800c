//! PodDisruptionBudget accounting for preemption.

use crate::{Index, PodInfo, term};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use raftsman_apimachinery::selector::Selector;
use raftsman_reconciler::index::SelectorIndex;
use raftsman_reconciler::objects::{self, BUDGETS};
use raftsman_state::{Key, Object};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The summary of a PodDisruptionBudget.
struct Budget {
    selector: Selector,
    allowed: i64,
    /// Pods whose disruption is already counted.
    disrupted: BTreeSet<String>,
}

impl Budget {
    /// `None` if it protects no pod. As upstream, an empty selector protects nothing from preemption.
    fn of(object: &Object) -> Option<&Self> {
        object.summary(|_| Self::read(object).filter(|budget| !budget.selector.is_everything())).as_ref()
    }

    fn read(object: &Object) -> Option<Self> {
        let budget = objects::decode::<PodDisruptionBudget>(object)?;
        let selector = term::selector(budget.spec.as_ref()?.selector.as_ref())?;
        let status = budget.status.clone().unwrap_or_default();

        Some(Self {
            selector,
            allowed: status.disruptions_allowed.unwrap_or(0).into(),
            disrupted: status.disrupted_pods.unwrap_or_default().into_keys().collect(),
        })
    }

    /// The pod must be in the budget's namespace.
    fn covers(&self, pod: &PodInfo) -> bool {
        self.selector.matches(|key| pod.label(key)) && !self.disrupted.contains(pod.key.name())
    }
}

/// Finds the budgets that select a pod.
pub(crate) struct BudgetIndex(SelectorIndex);

impl Default for BudgetIndex {
    fn default() -> Self {
        Self(SelectorIndex::new(&BUDGETS, |object| Some(Budget::of(object)?.selector.clone())))
    }
}

/// The cluster's budgets, minus the victims chosen in this plan.
pub struct Budgets<'a> {
    index: &'a Index,
    /// The number of those victims, by budget.
    victims: HashMap<Key, i64>,
}

impl<'a> Budgets<'a> {
    pub fn from_index(index: &'a Index) -> Self {
        let mut victims = HashMap::new();
        for (key, _) in index.preempted().flat_map(|victim| covering(index, victim)) {
            *victims.entry(key).or_default() += 1;
        }

        Self { index, victims }
    }

    /// For each pod in order, whether evicting it too violates a budget.
    pub fn violated(&self, pods: &[&Arc<PodInfo>]) -> Vec<bool> {
        let mut remaining: HashMap<Key, i64> = HashMap::new();
        let violates = |pod: &&Arc<PodInfo>| {
            let mut violated = false;
            for (key, budget) in covering(self.index, pod) {
                let spent = self.victims.get(&key).copied().unwrap_or(0);
                let remaining = remaining.entry(key).or_insert(budget.allowed - spent);
                *remaining -= 1;
                violated |= *remaining < 0;
            }
            violated
        };
        pods.iter().map(violates).collect()
    }
}

/// The budgets that the eviction of a pod counts against.
fn covering<'a>(index: &'a Index, pod: &PodInfo) -> Vec<(Key, &'a Budget)> {
    let keys = index.budgets.0.selecting_labels(&index.view, std::iter::once((pod.key.namespace(), &*pod.meta)));
    let budgets = keys.into_iter().filter_map(|key| {
        let budget = Budget::of(index.view.get(&key)?)?;
        budget.covers(pod).then_some((key, budget))
    });

    budgets.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SchedulingQueue;
    use crate::testing::{cluster, index, pod};
    use proptest::prelude::*;
    use raftsman_apimachinery::value::At;
    use raftsman_reconciler::objects::PODS;
    use raftsman_reconciler::testing::Cluster;
    use serde_json::{Value, json};

    /// Charges every budget of the cluster with the pods in order.
    fn violated_by_scan(cluster: &Cluster, pods: &[&Arc<PodInfo>]) -> Vec<bool> {
        let mut violated = vec![false; pods.len()];
        for key in objects::keys(&cluster.view(), &BUDGETS) {
            let budget = cluster.json(&key);
            let app = budget.text("spec.selector.matchLabels.app");
            let covered = pods.iter().zip(&mut violated).filter(|(pod, _)| {
                pod.key.namespace() == key.namespace()
                    && pod.label("app") == Some(app)
                    && budget.at("status.disruptedPods").get(pod.key.name()).is_none()
            });

            let allowed = usize::try_from(budget.int("status.disruptionsAllowed").unwrap()).unwrap();
            covered.skip(allowed).for_each(|(_, violated)| *violated = true);
        }

        violated
    }

    fn budget(key: &Key, app: usize, allowed: usize) -> Value {
        let selector = if app < 2 { json!({"matchLabels": {"app": app.to_string()}}) } else { json!({}) };
        json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
            "metadata": {"name": key.name(), "namespace": key.namespace()}, "spec": {"selector": selector},
            "status": {"disruptionsAllowed": allowed, "disruptedPods": {(key.name()): "2026-01-01T00:00:00Z"}},
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
        #[test]
        fn violations_match_a_scan(steps in prop::collection::vec((0..5_usize, 0..6_usize, 0..3_usize, 0..3_usize), 1..30)) {
            let namespace = |number: usize| ["x", "x", "y"][number % 3];
            let running = |number: usize| {
                let metadata = json!({"namespace": namespace(number), "labels": {"app": (number % 2).to_string()}});
                pod(&number.to_string(), json!({"metadata": metadata, "spec": {"nodeName": "a"}}))
            };
            let mut cluster = cluster((0..9).map(running).collect());
            let keys = objects::keys(&cluster.view(), &PODS);
            let mut index = index(&cluster);

            for (operation, number, app, allowed) in steps {
                let key = Key::new(&BUDGETS, namespace(number), &number.to_string());
                match operation {
                    0 => cluster.remove(&key),
                    _ => {
                        cluster.put(budget(&key, app, allowed));
                    }
                }
                if operation == 1 {
                    cluster.compact(&BUDGETS);
                }

                index.sync(&cluster.view(), &mut SchedulingQueue::default());
                keys[..number].iter().for_each(|victim| index.mark_preempted(victim));

                let pods: Vec<_> = keys.iter().map(|key| &index.pods.find(key).unwrap().info).collect();
                let expected = violated_by_scan(&cluster, &pods);
                prop_assert_eq!(Budgets::from_index(&index).violated(&pods[number..]), &expected[number..]);
            }
        }
    }
}
