//! Who serves a Service: `v1 Endpoints` and `discovery.k8s.io/v1 EndpointSlice`, from the pods that it selects
//! or from Endpoints that somebody else writes.

mod capacity;
mod core;
mod kept;
mod member;
mod mirror;
mod slices;
#[cfg(test)]
mod tests;
mod topology;

pub use core::Endpoints;
pub use mirror::EndpointSliceMirroring;
pub use slices::EndpointSlices;

use crate::objects::{self, NODES, PODS, SERVICES};
use crate::selected::Selected;
use crate::{Key, WorkKey};
use k8s_openapi::api::core::v1::{Pod, Service};
use raftsman_api::selector::Selector;
use raftsman_state::{Change, Object, View};
use std::collections::BTreeMap;
use std::sync::Arc;

const ZONE: &str = "topology.kubernetes.io/zone";

/// The controllers of both kinds. What is known of Services' pods is kept once for both.
pub fn of_services() -> (Endpoints, EndpointSlices) {
    let selects = |service: &Object| selected_labels(&*objects::decode::<Service>(service)?).map(Selector::from_map);
    let members = Arc::new(Selected::new(&SERVICES, selects));
    (Endpoints { members: members.clone() }, EndpointSlices { members })
}

/// Services whose endpoints a change of a pod concerns.
fn services_of(change: &Change, view: &View, members: &Selected) -> Vec<WorkKey> {
    if change.key().resource != *PODS || !matters(change) {
        return Vec::new();
    }
    members.by(view, change.previous.iter().chain([&change.object]))
}

/// Whether a change of a pod can change endpoints: most writes of status do not.
fn matters(change: &Change) -> bool {
    let Some(previous) = change.previous.as_ref().filter(|_| !change.deleted) else {
        return true;
    };
    let (Some(old), Some(new)) = (objects::decode::<Pod>(previous), objects::decode::<Pod>(&change.object)) else {
        return true;
    };
    previous.meta.labels != change.object.meta.labels
        || previous.meta.deleting != change.object.meta.deleting
        || member::Member::of(&old) != member::Member::of(&new)
        || old.spec.as_ref().map(|spec| &spec.containers) != new.spec.as_ref().map(|spec| &spec.containers)
}

/// The labels that a Service selects by; `None` if others look after its endpoints.
fn selected_labels(service: &Service) -> Option<&BTreeMap<String, String>> {
    let spec = service.spec.as_ref().filter(|spec| spec.type_.as_deref() != Some("ExternalName"))?;
    spec.selector.as_ref().filter(|selector| !selector.is_empty())
}

/// A Service without an address of its own.
fn is_headless(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.cluster_ip.as_deref() == Some("None"))
}

/// It wants pods that are not ready too.
fn publishes_not_ready(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.publish_not_ready_addresses == Some(true))
}

/// Pods as members of a Service.
fn serving(pods: &[Arc<Object>]) -> impl Iterator<Item = member::Member> {
    pods.iter().filter_map(|pod| member::Member::of(&*objects::decode::<Pod>(pod)?))
}

/// A node's zone.
fn zone(view: &View, node: &str) -> Option<String> {
    let node: &Object = view.get(&Key::new(&NODES, "", node))?;
    node.meta.label(ZONE).map(str::to_owned)
}
