//! ResourceClaim controller for Dynamic Resource Allocation: creates claims from templates for pods, and releases them
//! when the pods finish. The scheduler allocates the devices.
//!
//! Mirrors Kubernetes' `pkg/controller/resourceclaim/controller.go`.

mod claim;
mod pod;
#[cfg(test)]
mod tests;

use k8s_openapi::api::core::v1::Pod;
use raftsman_api::devices::{POD_CLAIM_INDEX, POD_TEMPLATE_INDEX};
use raftsman_reconciler::objects::{self, DEVICE_CLAIMS, DEVICE_TEMPLATES, PODS};
use raftsman_reconciler::{Controller, Now, Plan, WorkKey, pods};
use raftsman_state::Key;
use raftsman_state::{Change, Object, Resource, View};
use std::sync::Arc;

/// Its work keys are ResourceClaims and pods that have claims.
pub struct ResourceClaimController;

/// Whether the pod will never use a device again. A node may report a terminal phase while containers are still
/// stopping.
fn is_done(pod: &Pod) -> bool {
    let lists = pod.status.iter().flat_map(|status| {
        [&status.container_statuses, &status.init_container_statuses, &status.ephemeral_container_statuses]
    });
    let has_running =
        lists.flatten().flatten().any(|status| status.state.as_ref().is_some_and(|state| state.running.is_some()));
    pods::is_terminal(pod) && !has_running || pods::is_deleting(pod) && pods::node_name(pod).is_none()
}

/// The pods that reference a claim or a template.
fn referencing_pods<'a>(view: &'a View, index: &str, key: &Key) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
    view.by_index(index, &format!("{}/{}", key.namespace(), key.name()))
}

/// The claims that were generated for a pod.
fn owned_claims<'a>(view: &'a View, pod: &Object) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
    let namespace = pod.key.namespace().to_owned();
    let all = view.by_owner(&pod.meta.uid);
    all.filter(move |claim| claim.key.resource == *DEVICE_CLAIMS && claim.key.namespace() == namespace)
}

fn has_claims(pod: &Object) -> bool {
    pod.meta.index.iter().any(|(index, _)| matches!(&**index, POD_CLAIM_INDEX | POD_TEMPLATE_INDEX))
}

fn affected_by_pod(change: &Change, view: &View) -> Vec<WorkKey> {
    let pod = &change.object;
    if !has_claims(pod) {
        return Vec::new();
    }
    let named = pod.meta.index.iter().filter(|(index, _)| **index == *POD_CLAIM_INDEX);
    let named = named.filter_map(|(_, claim)| claim.split_once('/'));
    let named = named.map(|(namespace, name)| Key::new(&DEVICE_CLAIMS, namespace, name));
    named.chain(owned_claims(view, pod).map(|claim| claim.key.clone())).chain([pod.key.clone()]).collect()
}

impl Controller for ResourceClaimController {
    fn name(&self) -> &'static str {
        "resource-claim-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*PODS, &*DEVICE_CLAIMS, &*DEVICE_TEMPLATES].contains(&resource)
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        let pods = |index| referencing_pods(view, index, key).map(|pod| pod.key.clone());
        if key.resource == *PODS {
            affected_by_pod(change, view)
        } else if key.resource == *DEVICE_CLAIMS {
            pods(POD_CLAIM_INDEX).chain([key.clone()]).collect()
        } else if key.resource == *DEVICE_TEMPLATES {
            pods(POD_TEMPLATE_INDEX).collect()
        } else {
            Vec::new()
        }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let pods = view.list(&PODS, None).filter(|pod| has_claims(pod)).map(|pod| pod.key.clone());
        pods.chain(objects::keys(view, &DEVICE_CLAIMS)).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        if key.resource == *PODS { pod::plan(view, key, now) } else { claim::plan(view, key) }
    }
}
