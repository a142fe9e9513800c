//! Reads from the View what [`raftsman_api::fencing::Failover`] needs to know about a pod.

use super::TaintEviction;
use crate::fencing::{self, PodStorage};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use raftsman_api::fencing::{FailoverLookup, StorageLookup, WaitReason};
use raftsman_apimachinery::value::At;
use raftsman_reconciler::Now;
use raftsman_state::{Key, Object, Resource, View};
use serde_json::Value;
use std::sync::Arc;

/// The inputs of one pod's plan.
pub(super) struct PodContext<'a> {
    pub controller: &'a TaintEviction,
    pub view: &'a View,
    pub now: &'a Now,
    pub object: &'a Object,
    pub pod: &'a Pod,
    pub node: &'a Node,
}

impl PodContext<'_> {
    /// Whether the template of the pod's controller tolerates the taint, so that admission added no toleration for it.
    pub fn template_tolerates(&self, taint_key: &str) -> bool {
        let mut owners = self.pod.metadata.owner_references.iter().flatten();
        let template = owners.find(|owner| owner.controller == Some(true)).and_then(|owner| self.template_spec(owner));

        template.is_some_and(|spec| {
            spec.list("tolerations").iter().any(|own| own.text("key") == taint_key && own.text("effect") == "NoExecute")
        })
    }

    /// `None` unless the controller is of a built-in kind, and exists.
    fn template_spec(&self, owner: &OwnerReference) -> Option<Value> {
        let key = Key::new(&built_in_resource(owner)?, self.object.key.namespace(), owner.name.as_str());
        Some(parse(self.view.get(&key)?).at("spec.template.spec").clone())
    }

    fn storage(&self) -> PodStorage<'_> {
        PodStorage { pod: self.pod, view: self.view }
    }
}

impl StorageLookup for PodContext<'_> {
    fn bound_volume(&self, claim: &str) -> Option<Arc<PersistentVolume>> {
        self.storage().bound_volume(claim)
    }

    fn driver_attaches(&self, driver: &str) -> bool {
        self.storage().driver_attaches(driver)
    }
}

impl FailoverLookup for PodContext<'_> {
    fn release_wait(&self, pod: &Pod) -> Option<WaitReason> {
        fencing::release_wait(pod, self.node, self.controller.fencing_mode, self.view)
    }

    fn controller_names_node(&self, owner: &OwnerReference) -> bool {
        if built_in_resource(owner).is_none() {
            return has_managed_node_name(&parse(self.object));
        }

        self.template_spec(owner).is_some_and(|spec| !spec.text("nodeName").is_empty())
    }

    fn is_scheduled_here(&self, owner: &OwnerReference, spec: &PodSpec) -> bool {
        let is_gated = self.template_spec(owner).is_some_and(|spec| !spec.list("schedulingGates").is_empty());
        !is_gated && spec.scheduler_name.as_deref().is_none_or(|name| self.controller.placement.has_profile(name))
    }

    /// The cached search keeps the rechecks of pinned pods away from the scheduler.
    fn has_other_node(&self, spec: &PodSpec) -> bool {
        self.controller.node_search.has_node_for(self.object.key.namespace(), spec, self.view)
            && self.controller.placement.reserve_replacement(self.view, self.object, self.now)
    }
}

fn built_in_resource(owner: &OwnerReference) -> Option<Resource> {
    Some(Resource::from(match (owner.api_version.as_str(), owner.kind.as_str()) {
        ("apps/v1", "ReplicaSet") => "apps/replicasets",
        ("apps/v1", "StatefulSet") => "apps/statefulsets",
        ("batch/v1", "Job") => "batch/jobs",
        ("v1", "ReplicationController") => "replicationcontrollers",
        _ => return None,
    }))
}

fn parse(object: &Object) -> Value {
    serde_json::from_slice(&object.json()).unwrap_or_default()
}

/// A binding records no field manager, so a managed `spec.nodeName` comes from the pod's author.
fn has_managed_node_name(pod: &Value) -> bool {
    pod.list("metadata.managedFields").iter().any(|entry| entry.pointer("/fieldsV1/f:spec/f:nodeName").is_some())
}
