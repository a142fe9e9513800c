//! The devices that one driver offers under one name, in slices.

use crate::index::NodeFacts;
use k8s_openapi::api::core::v1::NodeSelector;
use k8s_openapi::api::resource::v1::{Device, ResourceSlice, ResourceSliceSpec};
use raftsman_api::{devices, node_affinity};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// One device of a slice.
#[derive(Debug)]
pub struct Offer {
    /// What tells it from all others.
    pub id: String,
    slice: Arc<ResourceSlice>,
    at: usize,
}

/// The nodes from which something can be used.
#[derive(Debug, Clone, Copy)]
pub enum Reach<'a> {
    /// One.
    Node(&'a str),
    /// Those that match.
    Selected(&'a NodeSelector),
    /// All.
    All,
}

impl<'a> Reach<'a> {
    fn of(name: &'a Option<String>, selector: &'a Option<NodeSelector>) -> Option<Self> {
        name.as_deref().map(Self::Node).or(selector.as_ref().map(Self::Selected))
    }

    /// Whether a node is among them.
    pub fn has(self, node: &NodeFacts) -> bool {
        match self {
            Self::Node(name) => *name == *node.name,
            Self::Selected(selector) => {
                selector.node_selector_terms.iter().any(|term| node_affinity::holds(term, &node.name, &node.labels))
            }
            Self::All => true,
        }
    }
}

impl Offer {
    /// Its slice.
    pub fn slice(&self) -> &ResourceSliceSpec {
        &self.slice.spec
    }

    /// What its driver says of it.
    pub fn device(&self) -> &Device {
        &self.slice.spec.devices.as_deref().unwrap_or_default()[self.at]
    }

    /// Where it can be used.
    pub fn reach(&self) -> Reach<'_> {
        let (slice, device) = (self.slice(), self.device());
        let own = || Reach::of(&device.node_name, &device.node_selector);
        Reach::of(&slice.node_name, &slice.node_selector).or_else(own).unwrap_or(Reach::All)
    }

    /// It needs nothing that this scheduler does not do. Whoever wrote another one was told that it is never allocated.
    pub fn is_supported(&self) -> bool {
        let device = self.device();
        device.consumes_counters.as_ref().is_none_or(Vec::is_empty)
            && device.binding_conditions.as_ref().is_none_or(Vec::is_empty)
            && device.allow_multiple_allocations != Some(true)
    }
}

/// The slices of a pool, and what its newest generation offers.
#[derive(Debug, Default)]
pub struct Pool {
    /// By their names.
    pub slices: BTreeMap<String, Arc<ResourceSlice>>,
    /// Its devices; none while it has a flaw.
    pub offers: Vec<Offer>,
    /// Why it cannot be used: "being updated" or "invalid".
    pub flaw: Option<&'static str>,
}

impl Pool {
    fn newest(&self) -> impl Iterator<Item = &Arc<ResourceSlice>> {
        let generation = self.slices.values().map(|slice| slice.spec.pool.generation).max();
        self.slices.values().filter(move |slice| Some(slice.spec.pool.generation) == generation)
    }

    /// Reads its slices again.
    pub fn refresh(&mut self) {
        let (mut offers, mut count) = (Vec::new(), 0_i64);
        for slice in self.newest() {
            count += 1;
            for (at, device) in slice.spec.devices.iter().flatten().enumerate() {
                let id = devices::id(&slice.spec.driver, &slice.spec.pool.name, &device.name);
                offers.push(Offer { id, slice: slice.clone(), at });
            }
        }
        let complete = self.newest().all(|slice| slice.spec.pool.resource_slice_count == count);
        let distinct = offers.iter().map(|offer| &offer.id).collect::<HashSet<_>>().len() == offers.len();
        self.flaw = (!complete).then_some("being updated").or((!distinct).then_some("invalid"));
        self.offers = if self.flaw.is_none() { offers } else { Vec::new() };
    }

    /// It may have devices for the node.
    pub fn concerns(&self, node: &NodeFacts) -> bool {
        self.newest().any(|slice| {
            Reach::of(&slice.spec.node_name, &slice.spec.node_selector).is_none_or(|reach| reach.has(node))
        })
    }
}
