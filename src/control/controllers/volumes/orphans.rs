//! Terminates orphaned pods (see [`raftsman_api::orphans`]) whose namespace is deleted.
//!
//! A namespace that is merely absent does not count: it may be newer than the backup that the cluster was restored
//! from.

use crate::NodeSummary;
use k8s_openapi::api::core::v1::{Namespace, Node};
use raftsman_api::orphans::{OrphanedPod, Orphans, REMOVE_PODS_ANNOTATION, ordered_removals};
use raftsman_reconciler::index::TermIndex;
use raftsman_reconciler::objects::{self, NAMESPACES, NODES};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, Object, Resource, View};
use serde_json::json;
use std::sync::Arc;

/// The controller that orders nodes to terminate such pods.
pub struct OrphanedPodController {
    nodes_by_namespace: TermIndex,
}

impl Default for OrphanedPodController {
    fn default() -> Self {
        Self { nodes_by_namespace: TermIndex::new(&NODES, orphan_namespaces) }
    }
}

fn orphan_namespaces(node: &Object) -> Vec<String> {
    NodeSummary::of(node).orphan_namespaces.iter().cloned().collect()
}

fn has_orphaned_pods(node: &Object) -> bool {
    !NodeSummary::of(node).orphan_namespaces.is_empty()
}

/// Whether the pod's namespace was deleted after the pod was created. History covers a deletion that finished before
/// the pod's node reported.
fn namespace_was_deleted(view: &View, pod: &OrphanedPod) -> bool {
    let key = Key::new(&NAMESPACES, "", &pod.namespace);
    let floor = view.table(&NAMESPACES).map_or(view.epoch_start_revision(), |table| table.floor());
    let history = view.changes_after(&NAMESPACES, floor).into_iter().flatten();
    let earlier = history.filter(|change| *change.key() == key).map(|change| &change.object);
    let deleted_at =
        |object: &Arc<Object>| Some(objects::decode::<Namespace>(object)?.metadata.deletion_timestamp.as_ref()?.0);
    view.get(&key).into_iter().chain(earlier).filter_map(deleted_at).any(|time| pod.existed_at(time))
}

impl Controller for OrphanedPodController {
    fn name(&self) -> &'static str {
        "orphaned-pod-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*NODES, &*NAMESPACES].contains(&resource)
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *NODES && !change.deleted && has_orphaned_pods(&change.object) {
            return vec![key.clone()];
        }

        let deletion_begins = change.object.meta.deleting && change.previous.iter().all(|before| !before.meta.deleting);
        if key.resource != *NAMESPACES || !deletion_begins {
            return Vec::new();
        }

        self.nodes_by_namespace.find(view, key.name()).into_iter().map(|node| node.key.clone()).collect()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        view.list(&NODES, None).filter(|node| has_orphaned_pods(node)).map(|node| node.key.clone()).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, _now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some((object, node)) = objects::get::<Node>(view, key) else { return plan };
        let orphans = Orphans::from_node(&node);
        let ordered = ordered_removals(&node);
        let is_due = |pod: &OrphanedPod| !ordered.contains(pod.uid.as_str()) && namespace_was_deleted(view, pod);
        if orphans.pods.iter().any(is_due) {
            let annotations = json!({ REMOVE_PODS_ANNOTATION: orphans.removal_order(&ordered, is_due) });
            plan.push(Action::patch(&object, json!({ "metadata": { "annotations": annotations } })));
        }
        plan
    }
}
