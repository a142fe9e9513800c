//! Decides whether evicting a pod from a lost node early would get it running elsewhere.

use crate::NodeSummary;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use raftsman_api::node_affinity::matches_node;
use raftsman_api::taints::tolerates;
use raftsman_api::volumes::is_reachable_from;
use raftsman_apimachinery::value::At;
use raftsman_controller::objects::{self, NODES};
use raftsman_state::{Key, Object, Resource, View};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why an early eviction would not help a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// Nothing would replace it.
    NoController,
    /// Its Job would lose the work done so far.
    StartedJob,
    /// Its replacement would get the same `spec.nodeName`.
    NamedNode,
    /// No other node accepts it at present.
    NoOtherNode,
}

/// `None` if a controller replaces the pod and another node accepts the replacement. Capacity is not considered.
pub(super) fn obstacle(object: &Object, pod: &Pod, view: &View) -> Option<Obstacle> {
    let Some(owner) = objects::controller(&pod.metadata) else {
        return Some(Obstacle::NoController);
    };

    let has_started = pod.status.as_ref().is_some_and(|status| status.start_time.is_some());
    if owner.kind == "Job" && has_started {
        return Some(Obstacle::StartedJob);
    }

    if controller_names_node(object, owner, view) {
        return Some(Obstacle::NamedNode);
    }

    let spec = pod.spec.as_ref()?;
    (!has_other_node(object.key.namespace(), spec, view)).then_some(Obstacle::NoOtherNode)
}

/// Whether the controller sets `spec.nodeName` itself, instead of leaving it to a scheduler.
fn controller_names_node(pod: &Object, owner: &OwnerReference, view: &View) -> bool {
    let parse = |object: &Object| serde_json::from_slice::<Value>(&object.json()).unwrap_or_default();

    let resource = match (owner.api_version.as_str(), owner.kind.as_str()) {
        ("apps/v1", "ReplicaSet") => "apps/replicasets",
        ("apps/v1", "StatefulSet") => "apps/statefulsets",
        ("batch/v1", "Job") => "batch/jobs",
        ("v1", "ReplicationController") => "replicationcontrollers",
        _ => return has_managed_node_name(&parse(pod)),
    };

    let key = Key::new(&Resource::from(resource), pod.key.namespace(), owner.name.as_str());
    view.get(&key).is_some_and(|controller| !parse(controller).text("spec.template.spec.nodeName").is_empty())
}

/// A binding records no field manager, so a managed `spec.nodeName` comes from the pod's author.
fn has_managed_node_name(pod: &Value) -> bool {
    pod.list("metadata.managedFields").iter().any(|entry| entry.pointer("/fieldsV1/f:spec/f:nodeName").is_some())
}

/// Stops at the first match, and decodes only the ready nodes that the node selector matches.
fn has_other_node(namespace: &str, spec: &PodSpec, view: &View) -> bool {
    let claims = spec.volumes.iter().flatten().filter_map(|volume| volume.persistent_volume_claim.as_ref());
    let volumes: Vec<_> = claims.filter_map(|claim| bound_volume(namespace, &claim.claim_name, view)).collect();

    let is_selected = |node: &Object| {
        spec.node_selector.iter().flatten().all(|(key, value)| node.meta.label(key) == Some(value.as_str()))
    };

    view.list(&NODES, None)
        .filter(|node| spec.node_name.as_deref() != Some(node.key.name()))
        .filter(|node| is_selected(node) && NodeSummary::of(node).is_ready)
        .filter_map(|node| objects::decode::<Node>(node))
        .any(|node| accepts(&node, spec) && volumes.iter().all(|volume| is_reachable_from(volume, &node)))
}

fn bound_volume(namespace: &str, claim_name: &str, view: &View) -> Option<Arc<PersistentVolume>> {
    let claim_key = Key::new(&Resource::from("persistentvolumeclaims"), namespace, claim_name);
    let (_, claim) = objects::get::<PersistentVolumeClaim>(view, &claim_key)?;

    let volume_key = Key::new(&Resource::from("persistentvolumes"), "", claim.spec.as_ref()?.volume_name.as_deref()?);
    objects::get::<PersistentVolume>(view, &volume_key).map(|(_, volume)| volume)
}

/// Whether the node satisfies the pod's required node affinity, and the pod tolerates its taints.
fn accepts(node: &Node, spec: &PodSpec) -> bool {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let no_labels = BTreeMap::new();
    let labels = node.metadata.labels.as_ref().unwrap_or(&no_labels);

    let taints = node.spec.iter().flat_map(|node_spec| node_spec.taints.iter().flatten());
    let is_tolerated = taints
        .filter(|taint| taint.effect != "PreferNoSchedule")
        .all(|taint| spec.tolerations.iter().flatten().any(|toleration| tolerates(toleration, taint)));

    is_tolerated && matches_node(None, spec.affinity.as_ref(), name, labels)
}
