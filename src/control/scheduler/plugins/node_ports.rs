//! The `NodePorts` plugin.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/nodeports/node_ports.go`.

use super::{NodeEvaluator, Plugin, PreFilterResult, Rejection};
use crate::events::ClusterEvent;
use crate::pod_info::HostPort;
use crate::{Index, NodeInfo, PodInfo};

/// Rejects nodes on which a requested host port is in use.
pub struct NodePorts;

struct Ports<'a>(&'a [HostPort]);

fn conflict(wanted: &[HostPort], used: &[HostPort]) -> bool {
    wanted.iter().any(|port| used.iter().any(|other| port.conflicts_with(other)))
}

impl Plugin for NodePorts {
    fn name(&self) -> &'static str {
        "NodePorts"
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, _index: &'a Index) -> PreFilterResult<'a> {
        if pod.ports.is_empty() { PreFilterResult::Skip } else { PreFilterResult::evaluate(Ports(&pod.ports)) }
    }

    fn should_requeue(&self, pod: &PodInfo, event: &ClusterEvent, _index: &Index) -> bool {
        match event {
            ClusterEvent::Node { before, after } => before.is_none() && after.is_some(),
            ClusterEvent::PodLeft { pod: left, .. } => conflict(&pod.ports, &left.ports),
            _ => false,
        }
    }
}

impl NodeEvaluator<'_> for Ports<'_> {
    fn filter(&self, node: &NodeInfo) -> Option<Rejection> {
        let rejection = || Rejection::resolvable("node(s) didn't have free ports for the requested pod ports");
        conflict(self.0, &node.ports).then(rejection)
    }
}
