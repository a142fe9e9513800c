//! `policy/v1 PodDisruptionBudget`: counts what its pods can still lose. The eviction subresource goes by what stands in the status
//! (see `raftsman_api::disruption`).

mod scale;
mod stale;
#[cfg(test)]
mod tests;

use crate::objects::{self, BUDGETS, DEPLOYMENTS, PODS};
use crate::selected::Selected;
use crate::share::share;
use crate::subject::Subject;
use crate::tally::number;
use crate::{Action, Controller, Now, Plan, WorkKey, ownership, patch, pods};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use raftsman_api::disruption::{self, GONE_WITHIN, SYNC_FAILED};
use raftsman_state::{Change, Object, View};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The controller of PodDisruptionBudgets.
pub struct Disruptions(Selected);

impl Default for Disruptions {
    fn default() -> Self {
        Self(Selected::new(&BUDGETS, |budget| disruption::selector(&*objects::decode::<PodDisruptionBudget>(budget)?)))
    }
}

/// Budgets whose pods a change concerns.
fn concerned(change: &Change, view: &View, selected: &Selected) -> Vec<WorkKey> {
    let resource = &change.key().resource;
    let mut budgets = view.list(&BUDGETS, Some(change.key().namespace())).peekable();
    if budgets.peek().is_none() {
        return Vec::new();
    }
    if *resource == *PODS {
        return selected.by(view, change.previous.iter().chain([&change.object]));
    }
    // Of whatever kind it is, it controls pods, or ReplicaSets that do.
    let controls = || *resource == *DEPLOYMENTS || ownership::controlled(view, &change.object, &PODS).next().is_some();
    let size = |object: &Arc<Object>| scale::replicas(view, object);
    let scaled = change.previous.as_ref().is_some_and(|was| controls() && size(was) != size(&change.object));
    if scaled { budgets.map(|budget| budget.key.clone()).collect() } else { Vec::new() }
}

impl Controller for Disruptions {
    fn name(&self) -> &'static str {
        "disruption-controller"
    }

    fn wants(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        if change.key().resource == *BUDGETS {
            return if change.deleted { Vec::new() } else { vec![change.key().clone()] };
        }
        let mut keys = concerned(change, view, &self.0);
        if change.key().resource == *PODS && !change.deleted && stale::since(&change.object).is_some() {
            keys.push(change.key().clone());
        }
        keys
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        let stale = view.list(&PODS, None).filter(|pod| stale::since(pod).is_some()).map(|pod| pod.key.clone());
        objects::keys(view, &BUDGETS).into_iter().chain(stale).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        if key.resource == *PODS {
            return stale::reset(view, key, now);
        }
        let Some((object, budget)) = objects::get::<PodDisruptionBudget>(view, key) else {
            return Plan::none();
        };
        let Some(spec) = &budget.spec else {
            return Plan::none();
        };
        let covered = self.0.pods(view, key).into_iter();
        let covered = covered.filter_map(|object| objects::decode::<Pod>(&object).map(|pod| (object, pod)));
        let covered: Vec<(Arc<Object>, Arc<Pod>)> = covered.collect();
        let subject = Subject { object, names: ("policy/v1", "PodDisruptionBudget") };
        let old = budget.status.clone().unwrap_or_default();
        let seen = PodDisruptionBudgetStatus { observed_generation: budget.metadata.generation, ..old };
        let (status, mut plan) = judge(view, &subject, spec, seen, &covered, now);
        match patch::status(&budget.status, &status) {
            // An eviction that has taken something from the budget since must not be undone.
            Some(patch) => plan.push(Action::patch_status(&subject.object, patch)),
            // Nothing is told again and again.
            None => plan.chains.clear(),
        }
        plan
    }
}

/// Counts the pods against what the budget asks for: what becomes of its status, and what is to be told.
fn judge(
    view: &View,
    subject: &Subject,
    spec: &PodDisruptionBudgetSpec,
    mut status: PodDisruptionBudgetStatus,
    covered: &[(Arc<Object>, Arc<Pod>)],
    now: &Now,
) -> (PodDisruptionBudgetStatus, Plan) {
    let mut plan = Plan::none();
    if covered.is_empty() {
        plan.push(subject.event(true, "NoPods", "No matching pods found".to_owned()));
    }
    let (expected, desired) = match expected(view, spec, covered) {
        Ok(Expected { pods, healthy, unmanaged }) => {
            if unmanaged {
                plan.push(subject.event(false, "UnmanagedPods", UNMANAGED.to_owned()));
            }
            (pods, healthy)
        }
        Err(why) => {
            let told = format!("Failed to calculate the number of expected pods: {why}");
            plan.push(subject.event(false, "CalculateExpectedPodCountFailed", told));
            // Who cannot tell what there should be allows nothing.
            status.disruptions_allowed = Some(0);
            disruption::set(&mut status, "False", SYNC_FAILED, why, now.time);
            return (status, plan);
        }
    };
    let disrupted = disrupted(&status, covered, now.time);
    if let Some(next) = disrupted.values().map(|time| time.0).min() {
        let left = GONE_WITHIN.saturating_sub(now.time.duration_since(next));
        plan.requeue(Duration::try_from(left).unwrap_or_default());
    }
    let healthy = covered.iter().filter(|(object, pod)| {
        !object.meta.deleting && pods::is_ready(pod) && !disrupted.contains_key(object.key.name())
    });
    let healthy = i64::try_from(healthy.count()).unwrap_or(i64::MAX);
    status.expected_pods = Some(number(expected));
    status.desired_healthy = Some(number(desired));
    status.current_healthy = Some(number(healthy));
    status.disruptions_allowed = Some(if expected > 0 { number((healthy - desired).max(0)) } else { 0 });
    status.disrupted_pods = (!disrupted.is_empty()).then_some(disrupted);
    disruption::tell(&mut status, now.time);
    (status, plan)
}

const UNMANAGED: &str = "Pods selected by this PodDisruptionBudget were found to be unmanaged. As a result, the status of the PDB cannot be calculated correctly, which may result in undefined behavior. To account for these pods please set \".spec.minAvailable\" field of the PDB to an integer value.";

/// Pods that are to be evicted and are still there. Those that stay for too long were never evicted.
fn disrupted(
    status: &PodDisruptionBudgetStatus,
    covered: &[(Arc<Object>, Arc<Pod>)],
    now: Timestamp,
) -> BTreeMap<String, Time> {
    let there = |name: &str| covered.iter().any(|(pod, _)| pod.key.name() == name && !pod.meta.deleting);
    // A time that lies far ahead came from a clock that was wrong.
    let held = status.disrupted_pods.iter().flatten();
    let held = held.filter(|(name, since)| now.duration_since(since.0).abs() < GONE_WITHIN && there(name));
    held.map(|(name, since)| (name.clone(), since.clone())).collect()
}

/// How many pods there should be.
struct Expected {
    pods: i64,
    /// Of these, healthy.
    healthy: i64,
    /// Some have no controller: nobody says how many of them there should be.
    unmanaged: bool,
}

fn expected(
    view: &View,
    spec: &PodDisruptionBudgetSpec,
    covered: &[(Arc<Object>, Arc<Pod>)],
) -> Result<Expected, String> {
    let count = i64::try_from(covered.len()).unwrap_or(i64::MAX);
    match (&spec.max_unavailable, &spec.min_available) {
        (Some(most), _) => {
            let (pods, unmanaged) = scale::of(view, covered)?;
            Ok(Expected { pods, healthy: pods.saturating_sub(share(most, pods, true)).max(0), unmanaged })
        }
        (None, Some(IntOrString::Int(least))) => {
            Ok(Expected { pods: count, healthy: (*least).into(), unmanaged: false })
        }
        (None, Some(least)) => {
            let (pods, unmanaged) = scale::of(view, covered)?;
            Ok(Expected { pods, healthy: share(least, pods, true), unmanaged })
        }
        (None, None) => Ok(Expected { pods: 0, healthy: 0, unmanaged: false }),
    }
}
