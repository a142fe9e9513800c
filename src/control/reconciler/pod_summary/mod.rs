//! The fields of a pod that controllers need in order to count it and to route to it, without a full decode.

mod partial;
#[cfg(test)]
mod tests;

use jiff::Timestamp;
use raftsman_state::Object;
use std::sync::Arc;
use std::time::Duration;

/// Finalizer on pods that are not yet recorded in their Job's status.
pub const JOB_TRACKING_FINALIZER: &str = "batch.kubernetes.io/job-tracking";

/// A stored pod and its summary.
pub type SummarizedPod<'a> = (&'a Arc<Object>, &'a PodSummary);

/// `status.phase`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    Pending,
    Running,
    Succeeded,
    Failed,
    /// Also an unset phase.
    #[default]
    Unknown,
}

/// The state of a pod's condition `raftsman.io/Replaced`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailoverState {
    /// The pod waits for its lost node.
    Waiting,
    /// The pod is kept for its scratch volumes, but another counts in its place.
    Replaced,
    /// The pod counts again, and its replacement has yet to go.
    Returned,
}

/// Built once per revision of a pod, and kept with it. Labels, owners and the node's name are in the object's `meta`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PodSummary {
    pub phase: Phase,
    pub ready: bool,
    pub deleting: bool,
    /// The pod has a node.
    pub bound: bool,
    /// The pod has [`JOB_TRACKING_FINALIZER`].
    pub job_tracked: bool,
    pub created: Option<Timestamp>,
    /// When the pod became ready; `None` while it is not.
    pub ready_since: Option<Timestamp>,
    /// Since when the control plane has marked the pod as a `DisruptionTarget`. A mark set by its node does not count.
    pub disrupted_since: Option<Timestamp>,
    pub failover: Option<FailoverState>,
    /// The highest restart count of a container, init containers excluded.
    pub max_restarts: i32,
    /// The sum of the restart counts of all containers.
    pub total_restarts: u32,
    /// Pods with a lower cost are deleted first.
    pub deletion_cost: i32,
    /// The pod's index in an Indexed Job.
    pub completion_index: Option<u32>,
    /// The node that an unbound pod's required affinity names, as a daemon pod's does.
    pub required_node: Option<Box<str>>,
    /// `None` if the pod has no IP or has terminated.
    pub network: Option<Box<PodNetwork>>,
}

/// How a pod is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodNetwork {
    /// Separated by spaces, to save allocations.
    ips: Box<str>,
    /// `None` unless both parts are set.
    pub dns_name: Option<Box<DnsName>>,
    /// Of containers, then of sidecars.
    named_ports: Box<[NamedPort]>,
}

/// A pod's `spec.hostname` and `spec.subdomain`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsName {
    pub hostname: String,
    pub subdomain: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct NamedPort {
    name: Box<str>,
    protocol: Box<str>,
    number: i32,
}

impl PodNetwork {
    pub fn ips(&self) -> impl Iterator<Item = &str> {
        self.ips.split(' ')
    }

    /// The number of a named container port.
    pub fn port(&self, name: &str, protocol: &str) -> Option<i32> {
        let named_port = self.named_ports.iter().find(|port| &*port.name == name && &*port.protocol == protocol);
        named_port.map(|port| port.number)
    }
}

impl PodSummary {
    /// The summary of a stored pod. A pod that cannot be parsed counts as active and not ready.
    pub fn of(pod: &Object) -> &Self {
        pod.summary(|json| {
            partial::summarize(json).unwrap_or_else(|error| {
                tracing::warn!(key = %pod.key, %error, "failed to decode pod");
                Self { deleting: pod.meta.deleting, ..Self::default() }
            })
        })
    }

    /// Whether the pod has finished and will never run again.
    pub fn is_terminal(&self) -> bool {
        matches!(self.phase, Phase::Succeeded | Phase::Failed)
    }

    /// Whether the pod counts as a replica: neither terminated nor terminating.
    pub fn is_active(&self) -> bool {
        !self.is_terminal() && !self.deleting
    }

    /// Whether the pod's owner has replaced it, although it is not deleted.
    pub fn is_replaced(&self) -> bool {
        self.failover == Some(FailoverState::Replaced)
    }

    /// Whether the pod has been ready for at least `min_ready`. `Err` holds the time left until then.
    pub fn available(&self, min_ready: Duration, now: Timestamp) -> Result<bool, Duration> {
        if !self.ready || min_ready.is_zero() {
            return Ok(self.ready);
        }
        let Some(since) = self.ready_since else {
            return Ok(false);
        };
        let ready_for = Duration::try_from(now.duration_since(since)).unwrap_or(Duration::ZERO);
        match min_ready.saturating_sub(ready_for) {
            Duration::ZERO => Ok(true),
            left => Err(left),
        }
    }
}
