//! Failure detection timing: Raft timeouts, node grace period and fencing.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Raft heartbeat and election timing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RaftProfile {
    /// Masters within a millisecond or two: heartbeat 30 to 90 ms, election 80 to 160 ms.
    #[default]
    Lan,
    /// Masters far apart: heartbeat 150 to 450 ms, election 600 to 1200 ms.
    Wan,
}

/// How the leader makes sure that a linearizable read is current.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReadMode {
    /// A round trip to a quorum, which concurrent reads share. Assumes nothing of clocks.
    #[default]
    Quorum,
    /// No round trip while the leader's lease lasts. Assumes that masters' clock rates differ by less than 25%, and that a
    /// clock keeps running while its master is paused, which a suspended or migrated virtual machine may not do.
    Lease,
}

impl ReadMode {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// `timing`: the same on all hosts of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Timing {
    pub raft: RaftProfile,
    /// The default is not written, because 0.2 rejects the field.
    #[serde(skip_serializing_if = "ReadMode::is_default")]
    pub reads: ReadMode,
    /// Only 0.2 reads this, and uses lease reads unless it is `false`. It wrote `true` into every file, so that value is no
    /// choice. The field is carried along for a rollback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_reads: Option<bool>,
    /// Seconds without a heartbeat after which a node is not ready. If set, it also bounds the heartbeat interval;
    /// otherwise both grow with the number of nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_grace_seconds: Option<u32>,
    /// `tolerationSeconds` of the tolerations for not-ready and unreachable nodes that admission gives to pods which have
    /// none of their own (upstream: 300).
    pub default_toleration_seconds: i64,
    /// Which pods are frozen on a node that cannot reach a leader, and later force-deleted so that they can be
    /// replaced. When changing it, change masters first.
    pub fencing: FencingMode,
    /// A fenced pod is frozen this many seconds after its node sent the last renewal that a leader acknowledged.
    pub fencing_deadline_seconds: u32,
    /// When a lost node returns, spread the replicas that its failover crowded onto one node or zone.
    #[serde(skip_serializing_if = "is_true")]
    pub rebalance_after_failover: bool,
}

fn is_true(value: &bool) -> bool {
    *value
}

impl Timing {
    /// `nodeGraceSeconds`, if it is set.
    pub fn node_grace_period(&self) -> Option<Duration> {
        self.node_grace_seconds.map(|seconds| Duration::from_secs(seconds.into()))
    }
}

/// The policy for pods with an identity (in a StatefulSet, or with an attached volume) on a lost node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FencingMode {
    /// [`FencingMode::Freeze`] with more than one master, else [`FencingMode::Kubernetes`].
    #[default]
    Auto,
    /// Frozen at the deadline and force-deleted afterwards.
    Freeze,
    /// Never frozen or force-deleted: the pod waits for its node.
    Kubernetes,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            raft: RaftProfile::Lan,
            reads: ReadMode::Quorum,
            lease_reads: None,
            node_grace_seconds: None,
            default_toleration_seconds: 0,
            fencing: FencingMode::Auto,
            fencing_deadline_seconds: 30,
            rebalance_after_failover: true,
        }
    }
}
