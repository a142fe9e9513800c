//! Finds the HorizontalPodAutoscalers of templates and copies.

use super::policy::Policy;
use crate::membership::json_of;
use raftsman_apimachinery::plural::guess_plural;
use raftsman_apimachinery::value::At;
use raftsman_reconciler::objects::AUTOSCALERS;
use raftsman_state::{Change, Key, Object, Resource, View};
use serde_json::Value;
use std::sync::Arc;

/// The limits of an autoscaler, which apply in each cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub min: u32,
    pub max: u32,
}

/// An autoscaler's `spec.scaleTargetRef`. It is read once per revision.
struct ScaleTarget {
    kind: String,
    name: String,
}

impl ScaleTarget {
    fn of(autoscaler: &Object) -> &Self {
        autoscaler.summary(|json| {
            let json: Value = serde_json::from_slice(json).unwrap_or_default();
            let target = json.at("spec.scaleTargetRef");

            Self { kind: target.text("kind").to_owned(), name: target.text("name").to_owned() }
        })
    }
}

pub(super) fn autoscaler<'a>(view: &'a View, workload: &Key, kind: &str) -> Option<&'a Arc<Object>> {
    view.list(&AUTOSCALERS, Some(workload.namespace())).find(|object| {
        let target = ScaleTarget::of(object);
        target.kind == kind && target.name == workload.name()
    })
}

/// The bounds of a template's autoscaler, if a policy places that too.
pub(super) fn placed_bounds(view: &View, template: &Key, kind: &str) -> Option<Bounds> {
    let object = autoscaler(view, template, kind)?;
    Policy::of(view, object)?;

    Some(bounds(object))
}

pub(super) fn bounds(object: &Object) -> Bounds {
    let json = json_of(object);
    let limit = |path: &str| json.int(path).and_then(|count| u32::try_from(count).ok()).unwrap_or(1).max(1);

    Bounds { min: limit("spec.minReplicas"), max: limit("spec.maxReplicas") }
}

/// The built-in workloads that a changed autoscaler scales or scaled. Empty for any other change.
pub(super) fn targets(change: &Change) -> Vec<Key> {
    if change.key().resource != *AUTOSCALERS {
        return Vec::new();
    }

    let target = |object: &Arc<Object>| {
        let ScaleTarget { kind, name } = ScaleTarget::of(object);
        let plural = guess_plural(kind);
        let group = if plural == "replicationcontrollers" { "" } else { "apps" };

        Key::new(&Resource::new(group, &plural), object.key.namespace(), name)
    };

    change.previous.iter().chain([&change.object]).map(target).collect()
}
