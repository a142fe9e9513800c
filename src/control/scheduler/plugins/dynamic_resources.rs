//! The `DynamicResources` plugin: requires nodes that can satisfy the pod's ResourceClaims, and prefers those that
//! satisfy earlier alternatives.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/dynamicresources/dynamicresources.go`.

use super::{NodeEvaluator, Plugin, PreFilterResult, Reason, Rejection, normalized};
use crate::devices::{Allocator, PLUGIN_NAME};
use crate::events::ClusterEvent;
use crate::index::NodeId;
use crate::{Index, NodeInfo, PodInfo};
use std::cell::RefCell;
use std::collections::HashMap;

pub struct DynamicResources;

struct Devices<'a> {
    allocator: Allocator<'a>,
    /// Cached because a node is evaluated several times and its other pods do not affect the result.
    results: RefCell<HashMap<NodeId, Result<i64, Reason>>>,
}

impl Plugin for DynamicResources {
    fn name(&self) -> &'static str {
        PLUGIN_NAME
    }

    fn weight(&self) -> i64 {
        2
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, index: &'a Index) -> PreFilterResult<'a> {
        if pod.device_claims().is_empty() {
            return PreFilterResult::Skip;
        }
        match Allocator::new(pod, index) {
            Ok(allocator) => PreFilterResult::evaluate(Devices { allocator, results: RefCell::default() }),
            Err(error) => PreFilterResult::Unschedulable(error.to_string()),
        }
    }

    fn should_requeue(&self, pod: &PodInfo, event: &ClusterEvent, _index: &Index) -> bool {
        match event {
            ClusterEvent::Node { before, after: Some(after) } => {
                before.as_ref().is_none_or(|before| before.labels != after.labels)
            }
            ClusterEvent::DeviceClaim(claim) => {
                let mut own = pod.device_claims().iter();
                pod.key.namespace() == claim.namespace() && own.any(|source| source.claim() == Some(claim.name()))
            }
            ClusterEvent::Devices => true,
            _ => false,
        }
    }
}

impl Devices<'_> {
    fn evaluate(&self, node: &NodeInfo) -> Result<i64, Reason> {
        self.results.borrow_mut().entry(node.id).or_insert_with(|| self.allocator.score(node)).clone()
    }
}

impl<'a> NodeEvaluator<'a> for Devices<'a> {
    fn filter(&self, node: &NodeInfo) -> Option<Rejection> {
        // As upstream, pods are not preempted for their devices.
        self.evaluate(node).err().map(Rejection::unresolvable)
    }

    fn is_local(&self) -> bool {
        false
    }

    fn score(&self, nodes: &[&'a NodeInfo]) -> Option<Vec<i64>> {
        normalized(nodes.iter().map(|node| self.evaluate(node).unwrap_or(0)).collect())
    }
}
