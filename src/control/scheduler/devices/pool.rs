//! Resource pools: the devices that a driver publishes in ResourceSlices under one pool name.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/dynamic-resource-allocation/structured/internal/stable/pools_stable.go`.

use crate::index::NodeAttributes;
use k8s_openapi::api::core::v1::NodeSelector;
use k8s_openapi::api::resource::v1::{Device, ResourceSlice, ResourceSliceSpec};
use raftsman_api::{devices, node_affinity};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// One device of a slice.
#[derive(Debug)]
pub struct PoolDevice {
    /// Unique across the cluster.
    pub id: String,
    slice: Arc<ResourceSlice>,
    position: usize,
}

/// The nodes from which a device is accessible.
#[derive(Debug, Clone, Copy)]
pub enum NodeScope<'a> {
    Node(&'a str),
    Selected(&'a NodeSelector),
    All,
}

impl<'a> NodeScope<'a> {
    fn new(name: &'a Option<String>, selector: &'a Option<NodeSelector>) -> Option<Self> {
        name.as_deref().map(Self::Node).or(selector.as_ref().map(Self::Selected))
    }

    pub fn contains(self, node: &NodeAttributes) -> bool {
        match self {
            Self::Node(name) => *name == *node.name,
            Self::Selected(selector) => selector
                .node_selector_terms
                .iter()
                .any(|term| node_affinity::term_matches(term, &node.name, &node.labels)),
            Self::All => true,
        }
    }
}

impl PoolDevice {
    pub fn slice(&self) -> &ResourceSliceSpec {
        &self.slice.spec
    }

    pub fn device(&self) -> &Device {
        &self.slice.spec.devices.as_deref().unwrap_or_default()[self.position]
    }

    pub fn scope(&self) -> NodeScope<'_> {
        let slice = self.slice();
        let device = self.device();
        let own = || NodeScope::new(&device.node_name, &device.node_selector);
        NodeScope::new(&slice.node_name, &slice.node_selector).or_else(own).unwrap_or(NodeScope::All)
    }

    /// Whether the device uses only supported features. The API server warns that other devices are never allocated.
    pub fn is_supported(&self) -> bool {
        let device = self.device();
        device.consumes_counters.as_ref().is_none_or(Vec::is_empty)
            && device.binding_conditions.as_ref().is_none_or(Vec::is_empty)
            && device.allow_multiple_allocations != Some(true)
    }
}

/// A pool's slices, and the devices of its newest generation.
#[derive(Debug, Default)]
pub struct Pool {
    /// By name.
    pub slices: BTreeMap<String, Arc<ResourceSlice>>,
    /// Empty while `problem` is set.
    pub devices: Vec<PoolDevice>,
    /// Why the pool is unusable: "being updated" or "invalid".
    pub problem: Option<&'static str>,
}

impl Pool {
    fn newest(&self) -> impl Iterator<Item = &Arc<ResourceSlice>> {
        let generation = self.slices.values().map(|slice| slice.spec.pool.generation).max();
        self.slices.values().filter(move |slice| Some(slice.spec.pool.generation) == generation)
    }

    /// Recomputes `devices` and `problem` from the slices.
    pub fn refresh(&mut self) {
        let mut pool_devices = Vec::new();
        let mut count = 0_i64;
        for slice in self.newest() {
            count += 1;
            for (position, device) in slice.spec.devices.iter().flatten().enumerate() {
                let id = devices::id(&slice.spec.driver, &slice.spec.pool.name, &device.name);
                pool_devices.push(PoolDevice { id, slice: slice.clone(), position });
            }
        }

        let complete = self.newest().all(|slice| slice.spec.pool.resource_slice_count == count);
        let distinct = pool_devices.iter().map(|device| &device.id).collect::<HashSet<_>>().len() == pool_devices.len();
        self.problem = (!complete).then_some("being updated").or((!distinct).then_some("invalid"));
        self.devices = if self.problem.is_none() { pool_devices } else { Vec::new() };
    }

    /// Whether the pool may have devices for the node.
    pub fn may_serve(&self, node: &NodeAttributes) -> bool {
        self.newest().any(|slice| {
            NodeScope::new(&slice.spec.node_name, &slice.spec.node_selector).is_none_or(|scope| scope.contains(node))
        })
    }
}
