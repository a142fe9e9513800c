//! Cached nodes and their resource usage.

use super::node_order::NodeOrder;
use super::pods::PodId;
use crate::amounts::Amounts;
use crate::constraint::{REGION, ZONE};
use crate::disk::Disk;
use crate::pod_info::{HostPort, PodInfo};
use k8s_openapi::api::core::v1::{Node, Taint};
use std::collections::{BTreeMap, HashMap};
use std::ops::Deref;
use std::sync::Arc;

/// A node's slot in the cache, valid while the node or any of its pods exists.
pub type NodeId = usize;

/// The fields of a Node object that scheduling uses.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeAttributes {
    pub name: Arc<str>,
    pub labels: BTreeMap<String, String>,
    /// `spec.taints`.
    pub taints: Vec<Taint>,
    /// `spec.unschedulable`.
    pub unschedulable: bool,
    /// `status.allocatable`.
    pub allocatable: Amounts,
    /// Image sizes in bytes, by name.
    pub images: HashMap<String, i64>,
}

impl NodeAttributes {
    pub fn new(name: &str, node: &Node) -> Self {
        let status = node.status.as_ref();
        let spec = node.spec.as_ref();
        let allocatable = status.and_then(|status| status.allocatable.as_ref().or(status.capacity.as_ref()));
        let images = status.and_then(|status| status.images.as_deref()).unwrap_or_default();
        let images = images.iter().flat_map(|image| {
            let names = image.names.iter().flatten();
            names.map(|name| (name.clone(), image.size_bytes.unwrap_or(0)))
        });

        Self {
            name: name.into(),
            labels: node.metadata.labels.clone().unwrap_or_default(),
            taints: spec.and_then(|spec| spec.taints.clone()).unwrap_or_default(),
            unschedulable: spec.is_some_and(|spec| spec.unschedulable == Some(true)),
            allocatable: Amounts::from_list(allocatable),
            images: images.collect(),
        }
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels.get(key).map(String::as_str)
    }

    /// Compares everything that could make a pending pod schedulable.
    pub fn eq_ignoring_images(&self, other: &Self) -> bool {
        self.labels == other.labels
            && self.taints == other.taints
            && self.unschedulable == other.unschedulable
            && self.allocatable == other.allocatable
    }

    /// Empty if the node has no such label, like [`Self::zone`].
    pub(super) fn region(&self) -> &str {
        self.label(REGION).unwrap_or("")
    }

    pub(super) fn zone(&self) -> &str {
        self.label(ZONE).unwrap_or("")
    }
}

/// A node as plugins see it. Copies are modified for what-if evaluation.
#[derive(Debug, Clone, Default)]
pub struct NodeInfo {
    pub id: NodeId,
    attributes: Arc<NodeAttributes>,
    /// The sum of the pods' requests.
    pub used: Amounts,
    /// Like `used`, with defaults for containers that set no requests.
    pub non_zero_used: Amounts,
    /// Host ports in use.
    pub ports: Vec<HostPort>,
    /// Inline disks in use.
    pub disks: Vec<Disk>,
    /// The number of pods that use each PVC (`NAMESPACE/NAME`).
    pub claims: BTreeMap<String, usize>,
    pub pods: Vec<PodId>,
    /// Whether the Node object exists; pods may be seen before their node.
    exists: bool,
}

impl Deref for NodeInfo {
    type Target = NodeAttributes;

    fn deref(&self) -> &NodeAttributes {
        &self.attributes
    }
}

impl NodeInfo {
    pub fn attributes(&self) -> Arc<NodeAttributes> {
        self.attributes.clone()
    }

    pub fn add_pod(&mut self, info: &PodInfo) {
        self.used.add(&info.requests);
        self.non_zero_used.add(&info.non_zero_requests);
        self.ports.extend(info.ports.iter().cloned());
        self.disks.extend(info.disks.iter().cloned());
        for claim in &info.claims {
            *self.claims.entry(full_name(info, claim)).or_default() += 1;
        }
    }

    pub fn remove_pod(&mut self, info: &PodInfo) {
        self.used.subtract(&info.requests);
        self.non_zero_used.subtract(&info.non_zero_requests);

        for port in &info.ports {
            if let Some(position) = self.ports.iter().position(|existing| existing == port) {
                self.ports.swap_remove(position);
            }
        }
        for disk in &info.disks {
            if let Some(position) = self.disks.iter().position(|existing| existing == disk) {
                self.disks.swap_remove(position);
            }
        }

        for claim in &info.claims {
            let claim = full_name(info, claim);
            match self.claims.get_mut(&claim) {
                Some(count) if *count > 1 => *count -= 1,
                _ => {
                    self.claims.remove(&claim);
                }
            }
        }
    }
}

fn full_name(info: &PodInfo, claim: &str) -> String {
    format!("{}/{claim}", info.key.namespace())
}

#[derive(Default)]
pub struct Nodes {
    slots: Vec<Option<NodeInfo>>,
    free: Vec<NodeId>,
    names: HashMap<Arc<str>, NodeId>,
    pub(super) order: NodeOrder,
    /// The number of nodes that have each image.
    images: HashMap<String, usize>,
}

impl Nodes {
    /// Existing nodes in search order.
    pub fn iter(&self) -> impl Iterator<Item = &NodeInfo> {
        self.order.ids().iter().filter_map(|id| self.get(*id))
    }

    /// Like `iter`, starting at `start` and wrapping around.
    pub fn iter_from(&self, start: usize) -> impl Iterator<Item = &NodeInfo> {
        let (after, first) = self.order.ids().split_at(start.min(self.order.len()));
        first.iter().chain(after).filter_map(|id| self.get(*id))
    }

    /// The number of existing nodes.
    pub fn len(&self) -> usize {
        self.order.len()
    }

    /// A node by ID, even if only its pods exist.
    pub fn get(&self, id: NodeId) -> Option<&NodeInfo> {
        self.slots.get(id)?.as_ref()
    }

    /// An existing node by name.
    pub fn find(&self, name: &str) -> Option<&NodeInfo> {
        self.get(*self.names.get(name)?).filter(|node| node.exists)
    }

    /// The number of nodes that have an image.
    pub fn with_image(&self, name: &str) -> usize {
        self.images.get(name).copied().unwrap_or(0)
    }

    /// The number of occupied slots.
    #[cfg(test)]
    pub fn slot_count(&self) -> usize {
        self.names.len()
    }

    /// A node's ID, whether or not the node exists.
    pub fn get_or_insert(&mut self, name: &str) -> NodeId {
        if let Some(id) = self.names.get(name) {
            return *id;
        }

        let id = self.free.pop().unwrap_or(self.slots.len());
        let name: Arc<str> = name.into();
        let attributes = Arc::new(NodeAttributes { name: name.clone(), ..NodeAttributes::default() });
        let node = Some(NodeInfo { id, attributes, ..NodeInfo::default() });

        match self.slots.get_mut(id) {
            Some(slot) => *slot = node,
            None => self.slots.push(node),
        }
        self.names.insert(name, id);

        id
    }

    /// Adds or updates a node; returns its previous attributes.
    pub fn put(&mut self, attributes: NodeAttributes) -> Option<Arc<NodeAttributes>> {
        let id = self.get_or_insert(&attributes.name);
        attributes.images.keys().for_each(|image| *self.images.entry(image.clone()).or_default() += 1);
        let node = self.slots.get_mut(id)?.as_mut()?;
        let existed = std::mem::replace(&mut node.exists, true);
        let before = std::mem::replace(&mut node.attributes, Arc::new(attributes));
        if !existed || before.region() != node.attributes.region() || before.zone() != node.attributes.zone() {
            self.order.remove(&before);
            self.order.insert(&node.attributes, id);
        }
        self.forget_images(&before);
        existed.then_some(before)
    }

    /// Removes a node. Its slot remains while it has pods.
    pub fn remove(&mut self, name: &str) -> Option<Arc<NodeAttributes>> {
        let id = *self.names.get(name)?;
        let node = self.slots.get_mut(id)?.as_mut()?;
        let existed = std::mem::replace(&mut node.exists, false);
        let empty = Arc::new(NodeAttributes { name: node.attributes.name.clone(), ..NodeAttributes::default() });
        let before = std::mem::replace(&mut node.attributes, empty);
        self.order.remove(&before);
        self.forget_images(&before);
        self.drop_unused(id);
        existed.then_some(before)
    }

    fn forget_images(&mut self, before: &NodeAttributes) {
        for image in before.images.keys() {
            match self.images.get_mut(image) {
                Some(count) if *count > 1 => *count -= 1,
                _ => {
                    self.images.remove(image);
                }
            }
        }
    }

    pub fn add_pod(&mut self, id: NodeId, pod: PodId, info: &PodInfo) {
        if let Some(Some(node)) = self.slots.get_mut(id) {
            node.add_pod(info);
            node.pods.push(pod);
        }
    }

    pub fn remove_pod(&mut self, id: NodeId, pod: PodId, info: &PodInfo) {
        if let Some(Some(node)) = self.slots.get_mut(id) {
            node.remove_pod(info);
            node.pods.retain(|existing| *existing != pod);
        }
        self.drop_unused(id);
    }

    /// Frees the slot of a deleted node that has no pods.
    fn drop_unused(&mut self, id: NodeId) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        if let Some(node) = slot.take_if(|node| !node.exists && node.pods.is_empty()) {
            self.names.remove(&node.attributes.name);
            self.free.push(id);
        }
    }
}
