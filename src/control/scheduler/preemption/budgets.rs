//! PodDisruptionBudget accounting for preemption.

use crate::{Index, PodInfo, term};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use raftsman_apimachinery::selector::Selector;
use raftsman_reconciler::objects;
use raftsman_state::Resource;
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

static BUDGETS: LazyLock<Resource> = LazyLock::new(|| Resource::from("policy/poddisruptionbudgets"));

struct Budget {
    namespace: Arc<str>,
    selector: Selector,
    allowed: i64,
    /// Pods whose disruption is already counted.
    disrupted: BTreeSet<String>,
}

impl Budget {
    fn covers(&self, pod: &PodInfo) -> bool {
        *self.namespace == *pod.key.namespace()
            && self.selector.matches(|key| pod.label(key))
            && !self.disrupted.contains(pod.key.name())
    }
}

pub struct Budgets(Vec<Budget>);

impl Budgets {
    /// The cluster's budgets, minus the victims chosen in this plan.
    pub fn from_index(index: &Index) -> Self {
        let parse = |object: &Arc<raftsman_state::Object>| {
            let budget = objects::decode::<PodDisruptionBudget>(object)?;
            let selector = term::selector(budget.spec.as_ref()?.selector.as_ref())?;
            let status = budget.status.clone().unwrap_or_default();
            Some(Budget {
                namespace: object.key.object.namespace.clone(),
                selector,
                allowed: status.disruptions_allowed.unwrap_or(0).into(),
                disrupted: status.disrupted_pods.unwrap_or_default().into_keys().collect(),
            })
        };

        // As upstream, an empty selector protects nothing from preemption.
        let all = index.view.list(&BUDGETS, None).filter_map(parse).filter(|budget| !budget.selector.is_everything());
        let mut all: Vec<Budget> = all.collect();
        for victim in index.preempted() {
            for budget in all.iter_mut().filter(|budget| budget.covers(victim)) {
                budget.allowed -= 1;
            }
        }

        Self(all)
    }

    /// For each pod in order, whether evicting it too violates a budget.
    pub fn violated(&self, pods: &[&Arc<PodInfo>]) -> Vec<bool> {
        let mut remaining: Vec<i64> = self.0.iter().map(|budget| budget.allowed).collect();
        let violates = |pod: &&Arc<PodInfo>| {
            let mut violated = false;
            for (_, remaining) in self.0.iter().zip(&mut remaining).filter(|(budget, _)| budget.covers(pod)) {
                *remaining -= 1;
                violated |= *remaining < 0;
            }
            violated
        };
        pods.iter().map(violates).collect()
    }
}
