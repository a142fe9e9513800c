//! `resource.k8s.io/v1 ResourceClaim`: made of templates for pods, and freed when their pods have ended. Which devices a claim gets is
//! the scheduler's matter.

mod claim;
mod pod;
#[cfg(test)]
mod tests;

use crate::objects::{self, DEVICE_CLAIMS, DEVICE_TEMPLATES, PODS};
use crate::{Controller, Key, Now, Plan, WorkKey, pods};
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::devices::{self, POD_CLAIM, POD_TEMPLATE};
use raftsman_state::{Change, Object, View};
use std::sync::Arc;

/// The controller of such claims. Its keys are claims, and pods that have some.
pub struct DeviceClaims;

/// The pod will never again use a device. Its node may tell a final phase while containers are still being stopped.
fn is_done(pod: &Pod) -> bool {
    let lists = pod.status.iter().flat_map(|status| {
        [&status.container_statuses, &status.init_container_statuses, &status.ephemeral_container_statuses]
    });
    let runs = lists.flatten().flatten().any(|one| one.state.as_ref().is_some_and(|state| state.running.is_some()));
    pods::is_terminal(pod) && !runs || pods::is_deleting(pod) && pods::node_name(pod).is_none()
}

/// The pods that name a claim or a template.
fn naming<'a>(view: &'a View, index: &str, key: &Key) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
    view.by_index(index, &format!("{}/{}", key.namespace(), key.name()))
}

/// The claims that were made for a pod.
fn owned<'a>(view: &'a View, pod: &Object) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
    let namespace = pod.key.namespace().to_owned();
    let all = view.by_owner(&pod.meta.uid);
    all.filter(move |claim| claim.key.resource == *DEVICE_CLAIMS && claim.key.namespace() == namespace)
}

fn of_pod(change: &Change, view: &View) -> Vec<WorkKey> {
    let pod = &change.object;
    if !pod.meta.index.iter().any(|(index, _)| matches!(&**index, POD_CLAIM | POD_TEMPLATE)) {
        return Vec::new();
    }
    let named = pod.meta.index.iter().filter(|(index, _)| **index == *POD_CLAIM);
    let named = named.filter_map(|(_, claim)| claim.split_once('/'));
    let named = named.map(|(namespace, name)| Key::new(&DEVICE_CLAIMS, namespace, name));
    named.chain(owned(view, pod).map(|claim| claim.key.clone())).chain([pod.key.clone()]).collect()
}

impl Controller for DeviceClaims {
    fn name(&self) -> &'static str {
        "resource-claim-controller"
    }

    fn wants(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        let pods = |index| naming(view, index, key).map(|pod| pod.key.clone());
        if key.resource == *PODS {
            of_pod(change, view)
        } else if key.resource == *DEVICE_CLAIMS {
            pods(POD_CLAIM).chain([key.clone()]).collect()
        } else if key.resource == *DEVICE_TEMPLATES {
            pods(POD_TEMPLATE).collect()
        } else {
            Vec::new()
        }
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        let has_claims =
            |pod: &&Arc<Object>| objects::decode::<Pod>(pod).is_some_and(|pod| devices::of_pod(&pod).next().is_some());
        let pods = view.list(&PODS, None).filter(has_claims).map(|pod| pod.key.clone());
        pods.chain(objects::keys(view, &DEVICE_CLAIMS)).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        if key.resource == *PODS { pod::plan(view, key, now) } else { claim::plan(view, key) }
    }
}
