//! Endpoints and EndpointSlice controllers: derive a Service's endpoints from the pods that it selects, or mirror them
//! from manually managed Endpoints.

mod capacity;
mod endpoints_controller;
mod managed_slices;
mod member;
mod mirror;
mod slices;
#[cfg(test)]
mod tests;
mod topology;

pub use endpoints_controller::EndpointsController;
pub use mirror::EndpointSliceMirroring;
pub use slices::EndpointSliceController;

use crate::selector_index::SelectorIndex;
use k8s_openapi::api::core::v1::{Pod, Service};
use raftsman_apimachinery::selector::Selector;
use raftsman_controller::WorkKey;
use raftsman_controller::objects::{self, NODES, PODS, SERVICES};
use raftsman_state::Key;
use raftsman_state::{Change, Object, View};
use std::collections::BTreeMap;
use std::sync::Arc;

const ZONE: &str = "topology.kubernetes.io/zone";

/// The Endpoints and EndpointSlice controllers, sharing one index of the Services' pods.
pub fn controllers() -> (EndpointsController, EndpointSliceController) {
    let selector_of =
        |service: &Object| selected_labels(&*objects::decode::<Service>(service)?).map(Selector::from_map);
    let index = Arc::new(SelectorIndex::new(&SERVICES, selector_of));
    (EndpointsController { index: index.clone() }, EndpointSliceController { index })
}

/// The Services whose endpoints a pod's change affects.
fn affected_services(change: &Change, view: &View, index: &SelectorIndex) -> Vec<WorkKey> {
    if change.key().resource != *PODS || !affects_endpoints(change) {
        return Vec::new();
    }
    index.selecting(view, change.previous.iter().chain([&change.object]))
}

/// Whether a pod's change can affect endpoints; most status updates do not.
fn affects_endpoints(change: &Change) -> bool {
    let Some(previous) = change.previous.as_ref().filter(|_| !change.deleted) else {
        return true;
    };
    let (Some(old), Some(new)) = (objects::decode::<Pod>(previous), objects::decode::<Pod>(&change.object)) else {
        return true;
    };
    previous.meta.labels != change.object.meta.labels
        || previous.meta.deleting != change.object.meta.deleting
        || member::Member::from_pod(&old) != member::Member::from_pod(&new)
        || old.spec.as_ref().map(|spec| &spec.containers) != new.spec.as_ref().map(|spec| &spec.containers)
}

/// A Service's selector; `None` if its endpoints are not derived from pods.
fn selected_labels(service: &Service) -> Option<&BTreeMap<String, String>> {
    let spec = service.spec.as_ref().filter(|spec| spec.type_.as_deref() != Some("ExternalName"))?;
    spec.selector.as_ref().filter(|selector| !selector.is_empty())
}

fn is_headless(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.cluster_ip.as_deref() == Some("None"))
}

fn publishes_not_ready(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.publish_not_ready_addresses == Some(true))
}

/// The pods that qualify as endpoints.
fn members(pods: &[Arc<Object>]) -> impl Iterator<Item = member::Member> {
    pods.iter().filter_map(|pod| member::Member::from_pod(&*objects::decode::<Pod>(pod)?))
}

fn zone(view: &View, node: &str) -> Option<String> {
    let node: &Object = view.get(&Key::new(&NODES, "", node))?;
    node.meta.label(ZONE).map(str::to_owned)
}
