//! Cluster events that may make an unschedulable pod schedulable (upstream's `ClusterEvent`).

use crate::PodInfo;
use crate::index::{NodeAttributes, NodeId};
use raftsman_state::Key;
use std::sync::Arc;

/// One event, as passed to the plugins' queueing hints.
#[derive(Debug, Clone)]
pub enum ClusterEvent {
    /// Too many or unknown changes; matches every hint.
    Wildcard,
    /// A node was added, changed or removed. Changes to its image list are ignored.
    Node { before: Option<Arc<NodeAttributes>>, after: Option<Arc<NodeAttributes>> },
    /// A pod was bound.
    PodPlaced(Arc<PodInfo>),
    /// A bound pod's labels or resource usage changed, or it began terminating.
    PodChanged { before: Arc<PodInfo>, after: Arc<PodInfo>, node: NodeId },
    /// A pod left its node, or lost its nomination or assumed placement.
    PodLeft { pod: Arc<PodInfo>, node: Option<NodeId> },
    /// A PVC was added or changed.
    Claim(Key),
    /// A PV, StorageClass, CSINode or CSIStorageCapacity changed.
    Volume,
    /// A ResourceClaim was added, changed or removed.
    DeviceClaim(Key),
    /// A device was freed, or a ResourceSlice or DeviceClass changed.
    Devices,
    /// A namespace was added or relabelled.
    Namespace,
}

/// Beyond this many, events collapse into one wildcard.
const MAX_EVENTS: usize = 2000;

/// The events since the last sync.
#[derive(Debug, Default)]
pub struct ClusterEvents(Vec<ClusterEvent>);

impl ClusterEvents {
    pub fn push(&mut self, event: ClusterEvent) {
        if matches!(event, ClusterEvent::Wildcard) || self.0.len() >= MAX_EVENTS {
            self.0.clear();
            self.0.push(ClusterEvent::Wildcard);
        } else if !matches!(self.0.first(), Some(ClusterEvent::Wildcard)) {
            self.0.push(event);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &ClusterEvent> {
        self.0.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
