//! Decides whether evicting a pod from a lost node early would get it running elsewhere.

use super::node_search::NodeSearch;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use raftsman_apimachinery::value::At;
use raftsman_controller::objects;
use raftsman_state::{Key, Object, Resource, View};
use serde_json::Value;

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
pub(super) fn obstacle(object: &Object, pod: &Pod, view: &View, search: &NodeSearch) -> Option<Obstacle> {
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
    (!search.has_node_for(object.key.namespace(), spec, view)).then_some(Obstacle::NoOtherNode)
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
