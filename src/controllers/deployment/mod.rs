//! `apps/v1 Deployment`: replaces pods of one template by those of another through ReplicaSets.

mod conditions;
mod numbers;
mod revisions;
mod rollout;
mod scale;
mod sets;
mod status;
#[cfg(test)]
mod tests;

use crate::objects::{self, DEPLOYMENTS, PODS, REPLICA_SETS};
use crate::subject::Subject;
use crate::{Action, Controller, Now, Plan, WorkKey, ownership, selector};
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec};
use raftsman_api::selector::Selector;
use raftsman_state::{Change, Object, View};
use sets::{Set, Sets};
use std::sync::Arc;

/// The controller of Deployments.
pub struct Deployments;

/// Everything one plan looks at and adds to.
struct Work<'a> {
    view: &'a View,
    now: &'a Now,
    subject: Subject,
    deployment: Arc<Deployment>,
    spec: &'a DeploymentSpec,
    plan: Plan,
}

impl Work<'_> {
    fn replicas(&self) -> i64 {
        numbers::replicas(self.spec)
    }

    /// A patch of the deployment's status.
    fn patch(&self, patch: serde_json::Value) -> Action {
        Action::merge_status(&self.subject.object, patch)
    }
}

impl Controller for Deployments {
    fn name(&self) -> &'static str {
        "deployment-controller"
    }

    fn wants(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let resource = &change.key().resource;
        if *resource == *DEPLOYMENTS {
            return if change.deleted { Vec::new() } else { vec![change.key().clone()] };
        }
        if *resource == *REPLICA_SETS {
            return ownership::concerned(change, view, &DEPLOYMENTS, selects);
        }
        if *resource != *PODS || !sets::recounts(change) {
            return Vec::new();
        }
        let owner = |object: &Object| ownership::controller_of(view, object.key.namespace(), &object.meta);
        let deployment = owner(&change.object).and_then(|set| owner(set));
        let deployment = deployment.filter(|owner| owner.key.resource == *DEPLOYMENTS);
        deployment.map(|owner| owner.key.clone()).into_iter().collect()
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        objects::keys(view, &DEPLOYMENTS)
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let Some((object, deployment)) = objects::get::<Deployment>(view, key) else {
            return Plan::none();
        };
        let held = deployment.clone();
        let Some(spec) = &held.spec else {
            return Plan::none();
        };
        let Some(selector) = selector::of(&spec.selector) else {
            return Plan::none();
        };
        let subject = Subject { object, names: ("apps/v1", "Deployment") };
        let mut work = Work { view, now, subject, deployment, spec, plan: Plan::none() };
        plan(&mut work, &selector);
        work.plan
    }
}

fn selects(deployment: &Arc<Object>, set: &Object) -> bool {
    let Some(typed) = objects::decode::<Deployment>(deployment) else {
        return false;
    };
    let selector = typed.spec.as_ref().and_then(|spec| selector::of(&spec.selector));
    selector.is_some_and(|selector| selector::matches(&selector, set))
}

fn plan(work: &mut Work<'_>, selector: &Selector) {
    let (mut sets, claims) = sets::claim(work, selector);
    if !claims.is_empty() {
        claims.into_iter().for_each(|claim| work.plan.push(claim));
        return;
    }
    if work.subject.is_deleting() {
        return status::sync(work, &sets, false);
    }
    let paused = work.spec.paused == Some(true);
    if conditions::pause_changed(work, paused) {
        return;
    }
    if paused || is_scaling(work, &sets) {
        if !revisions::sync(work, &mut sets, false) {
            return status::sync(work, &sets, false);
        }
        scale::scale(work, &mut sets);
        if paused {
            rollout::clean_up(work, &sets);
        }
        return status::sync(work, &sets, false);
    }
    let recreate = work.spec.strategy.as_ref().and_then(|strategy| strategy.type_.as_deref()) == Some("Recreate");
    if recreate {
        rollout::recreate(work, &mut sets);
    } else {
        rollout::roll(work, &mut sets);
    }
}

/// The deployment's size is not the one that its ReplicaSets were last scaled for.
fn is_scaling(work: &Work<'_>, sets: &Sets) -> bool {
    let desired = work.replicas();
    sets.all().filter(|set| set.replicas > 0).any(|set| set.number(sets::DESIRED).is_some_and(|was| was != desired))
}

impl Set {
    fn number(&self, annotation: &str) -> Option<i64> {
        self.annotation(annotation)?.parse().ok().map(|number: i32| number.into())
    }
}
