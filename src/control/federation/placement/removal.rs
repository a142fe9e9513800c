//! Keeps the removal of a member from starting its stateful replicas a second time.

use super::policy::{Policy, Strategy};
use super::template;
use super::work::Work;
use crate::membership::{WORKS, json_of, member};
use crate::model::member_namespace;
use raftsman_state::{Key, View};

/// The templates with data or an identity whose replicas would start elsewhere if the member's Works were deleted.
pub fn pinned_templates(view: &View, cluster: &str) -> Vec<Key> {
    let is_healthy = member(view, cluster).is_some_and(|member| member.healthy);
    let namespace = member_namespace(cluster);
    let works = view.list(&WORKS, Some(&namespace)).filter_map(|object| Work::parse(object));
    // A silent member never confirms a move; the command was the promise that it has stopped.
    let running = works.filter(|work| work.spec.replicas.unwrap_or(0) > 0 || (is_healthy && work.has_pods()));
    running.map(|work| work.spec.source.key()).filter(|key| is_divided_and_pinned(view, key)).collect()
}

fn is_divided_and_pinned(view: &View, key: &Key) -> bool {
    let Some(object) = view.get(key) else { return false };
    let json = json_of(object);
    Policy::of(view, object).is_some_and(|policy| {
        policy.spec.strategy == Strategy::Divide
            && template::replicas(&json).is_some()
            && template::is_pinned(view, key, &json, &policy.overrides(key))
    })
}
