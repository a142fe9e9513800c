//! A Deployment's ReplicaSets: the new one, the old ones, and how they are scaled.

use super::{Work, numbers};
use crate::objects::{self, PODS, REPLICA_SETS};
use crate::tally::Tally;
use crate::{Action, ownership, pods, selector};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use raftsman_api::selector::Selector;
use raftsman_state::{Change, Object};
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// Label that tells the pods of one template from those of another.
pub(super) const HASH: &str = "pod-template-hash";
/// Annotation: the size of the deployment for which a ReplicaSet was scaled.
pub(super) const DESIRED: &str = "deployment.kubernetes.io/desired-replicas";
/// Annotation: that size and its surge.
pub(super) const MOST: &str = "deployment.kubernetes.io/max-replicas";

/// One ReplicaSet, as the plan leaves it.
pub(super) struct Set {
    pub object: Arc<Object>,
    pub typed: Arc<ReplicaSet>,
    /// `spec.replicas`, moved by this plan.
    pub replicas: i64,
    /// The pods it has, where they are: its status tells of them later, and after a change of leader much later. Who believes it
    /// takes away the last pod that serves.
    pub pods: Tally,
}

impl Set {
    pub fn name(&self) -> &str {
        self.object.key.name()
    }

    pub fn annotation(&self, name: &str) -> Option<&str> {
        self.typed.metadata.annotations.as_ref()?.get(name).map(String::as_str)
    }

    /// Its controller knows its present size, and makes or deletes no pod for an earlier one.
    pub fn is_observed(&self) -> bool {
        let observed = self.typed.status.as_ref().and_then(|status| status.observed_generation);
        observed.unwrap_or(0) >= self.typed.metadata.generation.unwrap_or(0)
    }

    /// A patch of the ReplicaSet. `spec.replicas` follows from what was read, so the revision is compared.
    pub fn patch(&self, patch: Value) -> Action {
        Action::patch(&self.object, patch)
    }
}

/// All of them.
#[derive(Default)]
pub(super) struct Sets {
    /// The one whose template is the deployment's.
    pub new: Option<Set>,
    /// The others, oldest first.
    pub old: Vec<Set>,
}

impl Sets {
    pub fn all(&self) -> impl Iterator<Item = &Set> {
        self.new.iter().chain(&self.old)
    }

    /// Pods asked for, over all.
    pub fn replicas(&self) -> i64 {
        self.all().map(|set| set.replicas).sum()
    }

    /// Pods asked for, or still there although fewer are: a set that shrinks makes no room before its pods are told to go. `None`
    /// while an old one has not heard of its size: it may be making pods that are not there yet.
    pub fn held(&self) -> Option<i64> {
        let settled = self.old.iter().all(Set::is_observed);
        settled.then(|| self.count(|set| set.replicas.max(set.pods.active)))
    }

    /// A number, summed over all.
    pub fn count(&self, of: impl Fn(&Set) -> i64) -> i64 {
        self.all().map(of).sum()
    }
}

/// Finds the deployment's ReplicaSets and what must be adopted or released first.
pub(super) fn claim(work: &mut Work<'_>, selector: &Selector) -> (Sets, Vec<Action>) {
    let (view, owner) = (work.view, work.subject.object.clone());
    let mut claims = Vec::new();
    let mut found: Vec<Set> = Vec::new();
    for object in ownership::controlled(view, &owner, &REPLICA_SETS) {
        let Some(typed) = objects::decode::<ReplicaSet>(object) else {
            continue;
        };
        if selector::matches(selector, object) {
            let replicas = typed.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1);
            let pods = count(work, object, &typed);
            found.push(Set { object: object.clone(), typed, replicas: replicas.into(), pods });
        } else if !owner.meta.deleting {
            claims.extend(ownership::release(object, &typed.metadata, &owner.meta.uid));
        }
    }
    if !owner.meta.deleting {
        for object in view.list(&REPLICA_SETS, Some(owner.key.namespace())) {
            let orphan =
                object.meta.controller().is_none() && !object.meta.deleting && selector::matches(selector, object);
            if let Some(typed) = orphan.then(|| objects::decode::<ReplicaSet>(object)).flatten() {
                claims.extend(ownership::adopt(object, &typed.metadata, work.subject.reference()));
            }
        }
    }
    found.sort_by_key(|set| (set.typed.metadata.creation_timestamp.as_ref().map(|time| time.0), set.name().to_owned()));
    let template = without_hash(&work.spec.template);
    let at = found.iter().position(|set| {
        let spec = set.typed.spec.as_ref().and_then(|spec| spec.template.as_ref());
        spec.is_some_and(|spec| without_hash(spec) == template)
    });
    let new = at.map(|at| found.remove(at));
    (Sets { new, old: found }, claims)
}

/// The pods that a set controls, by the set's own `minReadySeconds`: those that serve go on doing so when the deployment asks
/// for more of new ones. The plan comes back when one becomes available by waiting.
fn count(work: &mut Work<'_>, set: &Object, typed: &ReplicaSet) -> Tally {
    let own = ownership::controlled(work.view, set, &PODS);
    let min_ready = typed.spec.as_ref().and_then(|spec| spec.min_ready_seconds).unwrap_or(0);
    let tally = Tally::of(own.filter_map(|object| objects::decode::<Pod>(object)), min_ready, work.now.time);
    if let Some(next) = tally.next {
        work.plan.requeue(next);
    }
    tally
}

/// A pod changed so that its set counts it otherwise.
pub(super) fn recounts(change: &Change) -> bool {
    let sort = |object: &Object| {
        let pod = objects::decode::<Pod>(object)?;
        Some((pods::is_terminal(&pod), pods::is_deleting(&pod), pods::ready_since(&pod)))
    };
    change.deleted || change.previous.as_deref().is_none_or(|previous| sort(previous) != sort(&change.object))
}

fn without_hash(template: &PodTemplateSpec) -> PodTemplateSpec {
    let mut template = template.clone();
    if let Some(labels) = template.metadata.as_mut().and_then(|metadata| metadata.labels.as_mut()) {
        labels.remove(HASH);
    }
    template
}

/// Scales one set and says so; nothing if it has that size for this size of the deployment. True if the size moves.
pub(super) fn scale(work: &mut Work<'_>, set: &mut Set, to: i64) -> bool {
    let (desired, most) = (work.replicas(), numbers::most(work.spec));
    let to = to.clamp(0, i32::MAX.into());
    let annotated = set.number(DESIRED) == Some(desired) && set.number(MOST) == Some(most);
    let from = set.replicas;
    if from == to && annotated {
        return false;
    }
    let annotations = json!({ DESIRED: desired.to_string(), MOST: most.to_string() });
    let mut chain = vec![set.patch(json!({ "metadata": { "annotations": annotations }, "spec": { "replicas": to } }))];
    if from != to {
        chain.push(scaled(work, set.name(), from, to));
        set.replicas = to;
    }
    work.plan.chain(chain);
    from != to
}

/// The Event about a new size.
pub(super) fn scaled(work: &Work<'_>, name: &str, from: i64, to: i64) -> Action {
    let way = if to > from { "up" } else { "down" };
    work.subject.event(true, "ScalingReplicaSet", format!("Scaled {way} replica set {name} from {from} to {to}"))
}

/// Whether a pod of an old set may still run. A set that has not observed its scale-down may be creating one.
pub(super) fn old_pods_run(sets: &Sets) -> bool {
    sets.old.iter().any(|set| set.pods.active + set.pods.terminating > 0 || !set.is_observed())
}

/// Annotations as a patch of metadata.
pub(super) fn annotations(changes: impl IntoIterator<Item = (String, Value)>) -> Value {
    json!({ "metadata": { "annotations": Map::from_iter(changes) } })
}
