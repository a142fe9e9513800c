//! Resources allocated to a pod's containers. They can differ from the spec during an in-place resize.

use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_node_objects::pod::resources::{pod_amounts, qos};
use raftsman_runtime::interface::QosClass;
use serde_json::json;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

type ResourceList = BTreeMap<String, ApiQuantity>;

/// Pod-level and per-container resources.
#[derive(Debug, Clone, Default)]
pub struct Allocation {
    pod_level: ResourceRequirements,
    containers: BTreeMap<String, ResourceRequirements>,
}

/// Why a resize has not been admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResizeReason {
    /// The node can never fit it.
    Infeasible,
    /// Other pods use the resources now.
    Deferred,
}

impl ResizeReason {
    /// The reason of the `PodResizePending` condition.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Infeasible => "Infeasible",
            Self::Deferred => "Deferred",
        }
    }
}

/// A resize that has not been admitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingResize {
    pub reason: ResizeReason,
    pub message: String,
    /// Summary of the requested resources, for the Event.
    pub requested: String,
}

/// State of a pod's in-place resize.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResizeState {
    /// Set while the requested resize is not admitted.
    pub pending: Option<PendingResize>,
    /// Generation and resource summary of the last admitted resize, if any.
    pub allocated: Option<(i64, String)>,
}

fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}

/// Parses requests and limits, so that different spellings of a quantity compare equal.
fn amounts(resources: &ResourceRequirements) -> BTreeMap<(bool, &str), Option<Quantity>> {
    let requests = resources.requests.iter().flatten().map(|(name, amount)| ((false, name.as_str()), amount));
    let limits = resources.limits.iter().flatten().map(|(name, amount)| ((true, name.as_str()), amount));
    requests.chain(limits).map(|(key, amount)| (key, amount.0.parse().ok())).collect()
}

/// Replaces each requested amount with the reported one, and drops those that were not reported.
fn restore(requested: Option<&mut ResourceList>, reported: Option<&ResourceList>) {
    let Some(requested) = requested else { return };
    let reported = reported.into_iter().flatten().filter(|(name, _)| requested.contains_key(*name));
    let restored: ResourceList = reported.map(|(name, amount)| (name.clone(), amount.clone())).collect();
    *requested = restored;
}

/// The pod-level resources, with the containers' total CPU and memory where these are not set. `None` if there are none.
pub(super) fn pod_resources(pod: &Pod) -> Option<ResourceRequirements> {
    let with_totals = |own: Option<ResourceList>, cpu: Option<i64>, memory: Option<i64>| {
        let mut list = own.unwrap_or_default();
        for (name, total) in [("cpu", cpu.map(Quantity::from_millis)), ("memory", memory.map(Quantity::from_bytes))] {
            if let Some(total) = total.filter(|total| !total.is_zero()) {
                list.entry(name.to_owned()).or_insert_with(|| ApiQuantity(total.to_string()));
            }
        }
        (!list.is_empty()).then_some(list)
    };

    let own = pod.spec.as_ref()?.resources.clone().unwrap_or_default();
    let totals = pod_amounts(pod);
    let requests = with_totals(own.requests, totals.cpu_request, totals.memory_request);
    let limits = with_totals(own.limits, totals.cpu_limit, totals.memory_limit);
    Some(ResourceRequirements { requests, limits, claims: None }).filter(|all| *all != ResourceRequirements::default())
}

impl PartialEq for Allocation {
    fn eq(&self, other: &Self) -> bool {
        let same = |((name, resources), (other, other_resources)): ((&String, _), (&String, _))| {
            name == other && amounts(resources) == amounts(other_resources)
        };
        amounts(&self.pod_level) == amounts(&other.pod_level)
            && self.containers.len() == other.containers.len()
            && self.containers.iter().zip(&other.containers).all(same)
    }
}

impl Allocation {
    pub fn from_spec(pod: &Pod) -> Self {
        let Some(spec) = &pod.spec else { return Self::default() };
        let entry = |container: &Container| (container.name.clone(), container.resources.clone().unwrap_or_default());
        Self {
            pod_level: spec.resources.clone().unwrap_or_default(),
            containers: containers(spec).map(entry).collect(),
        }
    }

    /// The allocation recorded in a running pod's status, falling back to the spec.
    pub fn from_status(pod: &Pod) -> Self {
        let mut allocation = Self::from_spec(pod);

        let status = pod.status.as_ref();
        let init = status.and_then(|status| status.init_container_statuses.as_deref()).unwrap_or_default();
        let main = status.and_then(|status| status.container_statuses.as_deref()).unwrap_or_default();
        for ContainerStatus { name, resources, allocated_resources, .. } in init.iter().chain(main) {
            if let (Some(current), Some(resources)) = (allocation.containers.get_mut(name), resources) {
                current.limits.clone_from(&resources.limits);
                current.requests.clone_from(allocated_resources);
            }
        }

        // The status also has totals for what the spec leaves to the containers. Those are not pod-level resources.
        if let Some(status) = status.filter(|status| status.allocated_resources.is_some()) {
            let limits = status.resources.as_ref().and_then(|resources| resources.limits.as_ref());
            restore(allocation.pod_level.requests.as_mut(), status.allocated_resources.as_ref());
            restore(allocation.pod_level.limits.as_mut(), limits);
        }

        allocation
    }

    /// Returns the pod with this allocation in place of the resources in its spec.
    pub fn apply_to(&self, pod: &Arc<Pod>) -> Arc<Pod> {
        if Self::from_spec(pod) == *self {
            return Arc::clone(pod);
        }

        let mut allocated = Pod::clone(pod);
        if let Some(spec) = &mut allocated.spec {
            if self.pod_level != ResourceRequirements::default() || spec.resources.is_some() {
                spec.resources = Some(self.pod_level.clone());
            }
            for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
                if let Some(resources) = self.containers.get(&container.name) {
                    container.resources = Some(resources.clone());
                }
            }
        }

        Arc::new(allocated)
    }
}

/// Sort key of deferred resizes: highest priority first, then Guaranteed pods, then the one deferred longest.
pub fn resize_rank(pod: &Pod, deferred_since: Instant) -> (Reverse<i32>, bool, Instant) {
    let priority = pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
    (Reverse(priority), qos(pod) != QosClass::Guaranteed, deferred_since)
}

/// The pod's requested resources, as shown in resize Events.
pub fn resize_summary(pod: &Pod) -> String {
    let to_list = |containers: &[Container]| -> Vec<_> {
        let to_json = |container: &Container| json!({"name": container.name, "resources": container.resources});
        containers.iter().map(to_json).collect()
    };

    let spec = pod.spec.as_ref();
    let mut requested = json!({
        "containers": to_list(spec.map(|spec| spec.containers.as_slice()).unwrap_or_default()),
        "generation": pod.metadata.generation.unwrap_or(0),
    });
    if let Some(init) = spec.and_then(|spec| spec.init_containers.as_deref()).filter(|init| !init.is_empty()) {
        requested["initContainers"] = to_list(init).into();
    }
    if let Some(resources) = spec.and_then(|spec| spec.resources.as_ref()) {
        requested["resources"] = json!(resources);
    }

    requested.to_string()
}
