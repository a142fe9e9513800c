//! Reads from the View what [`raftsman_api::fencing::Obstacle`] needs to know about a pod.

use super::TaintEviction;
use crate::fencing::{bound_volume, protection};
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use raftsman_api::fencing::{FailoverLookup, Mobility, Protection};
use raftsman_apimachinery::value::At;
use raftsman_reconciler::Now;
use raftsman_state::{Key, Object, Resource, View};
use serde_json::Value;

pub(super) struct ViewLookup<'a> {
    pub pod: &'a Object,
    pub view: &'a View,
    pub controller: &'a TaintEviction,
    pub now: &'a Now,
}

impl FailoverLookup for ViewLookup<'_> {
    fn claim_mobility(&self, claim: &str) -> Option<Mobility> {
        bound_volume(self.pod.key.namespace(), claim, self.view).map(|volume| Mobility::for_volume(&volume))
    }

    fn controller_names_node(&self, owner: &OwnerReference) -> bool {
        controller_names_node(self.pod, owner, self.view)
    }

    fn protection(&self, pod: &Pod) -> Option<Protection> {
        protection(pod, self.controller.fencing_mode, self.view)
    }

    /// The cached search keeps the rechecks of pinned pods away from the scheduler.
    fn has_other_node(&self, spec: &PodSpec) -> bool {
        self.controller.node_search.has_node_for(self.pod.key.namespace(), spec, self.view)
            && self.controller.placement.reserve_replacement(self.view, self.pod, self.now)
    }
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
