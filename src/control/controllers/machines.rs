//! Tells a lost machine from one whose agent is stopped, hung or restarting.
//!
//! Pods outlive their agent, so its silence alone is no reason to give them up. The leader probes the machine of each silent
//! node, and takes it for lost only after a whole grace period without any response. A machine that loses power or its
//! network never responds, so the probes do not delay its failover. One behind NAT cannot be probed, and is never taken for lost.

use crate::{Heartbeats, NodeSummary, fencing};
use k8s_openapi::api::core::v1::Node;
use raftsman_api::fencing::Rules;
use raftsman_api::heartbeat;
use raftsman_reconciler::Now;
use raftsman_reconciler::objects::NODES;
use raftsman_state::{Key, View};
use std::sync::Arc;
use std::time::Duration;

/// Kubernetes' `--node-monitor-grace-period`.
const KUBERNETES_GRACE_PERIOD: Duration = Duration::from_secs(50);

pub struct Machines {
    /// Heartbeats and probes under this leadership.
    pub heartbeats: Arc<dyn Heartbeats>,
    /// `timing.nodeGraceSeconds`.
    pub configured_grace_period: Option<Duration>,
}

impl Machines {
    pub fn grace_period(&self) -> Duration {
        heartbeat::grace_period(self.heartbeats.interval(), self.configured_grace_period)
    }

    /// The time until the node's machine is lost unless it responds; `None` if it is lost. A new leader, or one that was
    /// cut off, has no proof until it has probed for a grace period.
    pub fn lost_in(&self, view: &View, node: &str, now: &Now) -> Option<Duration> {
        if fencing::rules(view) == Rules::Level4 {
            return None;
        }
        if is_behind_nat(view, node) {
            return Some(self.grace_period());
        }

        let silent_since = self.last_response(node).unwrap_or_default().max(self.heartbeats.receiving_since(now.mono));
        let left = self.grace_period().saturating_sub(now.mono.saturating_sub(silent_since));

        (!left.is_zero()).then_some(left)
    }

    /// Whether the machine has responded within the grace period. One that is not yet lost may never have.
    pub fn responds(&self, node: &str, now: &Now) -> bool {
        self.last_response(node).is_some_and(|at| now.mono.saturating_sub(at) < self.grace_period())
    }

    fn last_response(&self, node: &str) -> Option<Duration> {
        self.heartbeats.last_seen(node).max(self.heartbeats.machine_seen(node))
    }

    /// How much later Kubernetes would notice a silent agent. Zero if the user has chosen the grace period.
    pub fn extra_grace_period(&self) -> Duration {
        match self.configured_grace_period {
            Some(_) => Duration::ZERO,
            None => KUBERNETES_GRACE_PERIOD.saturating_sub(self.grace_period()),
        }
    }

    /// The time from when a silent node is marked `Unknown` until its fenced pods are frozen.
    pub fn freeze_delay(&self, node: &Node) -> Duration {
        fencing::declared_policy(node, Duration::ZERO).deadline.saturating_sub(self.grace_period())
    }
}

/// Whether the leader does not probe this node.
pub(crate) fn is_behind_nat(view: &View, node: &str) -> bool {
    view.get(&Key::new(&NODES, "", node)).is_some_and(|node| NodeSummary::of(node).private_network.is_some())
}
