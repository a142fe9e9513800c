//! The reasons for which a pod waits for its node, as its conditions and Events show them.

use crate::fencing::{ANNOTATION, FREEZE};
use std::fmt;

/// Why a pod is not given up early. A volume is named as in the pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WaitReason {
    /// The volume's node affinity names exactly one host.
    LocalVolume(String),
    /// The volume is a path on the host, which may be empty on another.
    HostPath(String),
    /// The volume's type or topology does not show that another node can reach its data.
    UnknownVolume(String),
    /// A StatefulSet's pod has no claim, so this volume may hold its data.
    ScratchVolume(String),
    /// A claim is missing or unbound, or its volume is missing.
    UnboundClaim,

    /// The lost node could still write the volume after a replacement has mounted it.
    UnrevocableVolume(String),
    FencingDisabled,
    /// The pod started unfenced and has no grant yet.
    StartedUnfenced,

    NoController,
    /// With the controller's API version and kind.
    UnknownOwner(String),
    DaemonSet,
    StartedJob,
    NotSafeToEvict,

    /// Its replacement would get the same `spec.nodeName`.
    NamedNode,
    UnknownConstraint,
    /// No other node accepts it at present.
    NoOtherNode,

    /// Only the agent is silent or not ready.
    MachineRunning,
    /// The leader cannot probe the machine, so nothing shows that more than the agent is gone.
    BehindNat,
}

impl WaitReason {
    /// The `reason` of a condition.
    pub fn name(&self) -> &'static str {
        match self {
            Self::LocalVolume(_) => "LocalVolume",
            Self::HostPath(_) => "HostPath",
            Self::UnknownVolume(_) => "UnknownVolume",
            Self::ScratchVolume(_) => "ScratchVolume",
            Self::UnboundClaim => "UnboundClaim",
            Self::UnrevocableVolume(_) => "UnrevocableVolume",
            Self::FencingDisabled => "FencingDisabled",
            Self::StartedUnfenced => "StartedUnfenced",
            Self::NoController => "NoController",
            Self::UnknownOwner(_) => "UnknownOwner",
            Self::DaemonSet => "DaemonSet",
            Self::StartedJob => "StartedJob",
            Self::NotSafeToEvict => "NotSafeToEvict",
            Self::NamedNode => "NamedNode",
            Self::UnknownConstraint => "UnknownConstraint",
            Self::NoOtherNode => "NoOtherNode",
            Self::MachineRunning => "MachineRunning",
            Self::BehindNat => "BehindNAT",
        }
    }

    pub(super) fn exists_at_level_4(&self) -> bool {
        !matches!(
            self,
            Self::HostPath(_)
                | Self::UnknownVolume(_)
                | Self::ScratchVolume(_)
                | Self::UnknownOwner(_)
                | Self::NotSafeToEvict
                | Self::UnknownConstraint
                | Self::MachineRunning
                | Self::BehindNat
        )
    }
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let opt_in = format_args!("annotate the pod's template with {ANNOTATION}={FREEZE}");

        match self {
            Self::LocalVolume(volume) => write!(f, "volume {volume:?} exists only on the pod's node"),
            Self::HostPath(volume) => {
                write!(f, "volume {volume:?} is a path on the pod's node; if every node has its data, {opt_in}")
            }
            Self::UnknownVolume(volume) => {
                write!(f, "volume {volume:?} is not known to be reachable from another node; if it is, {opt_in}")
            }
            Self::ScratchVolume(volume) => {
                write!(f, "the pod has no claim, and would lose volume {volume:?}; to accept that, {opt_in}")
            }
            Self::UnboundClaim => f.write_str("a claim of the pod has no volume"),
            Self::UnrevocableVolume(volume) => {
                write!(
                    f,
                    "a lost node's queued writes to volume {volume:?} cannot be revoked; to accept that, {opt_in}"
                )
            }
            Self::FencingDisabled => {
                write!(f, "fencing is off, by {ANNOTATION}, by timing.fencing, or because there is only one master")
            }
            Self::StartedUnfenced => f.write_str("the pod started without fencing; if this lasts, recreate the pod"),
            Self::NoController => f.write_str("no controller would replace the pod"),
            Self::UnknownOwner(owner) => {
                write!(f, "its controller ({owner}) is not known to replace pods; if it does, {opt_in}")
            }
            Self::DaemonSet => f.write_str("its DaemonSet ties the pod to this node"),
            Self::StartedJob => f.write_str("its Job would lose the work done so far"),
            Self::NotSafeToEvict => f.write_str("the pod is annotated as not safe to evict"),
            Self::NamedNode => f.write_str("its controller sets spec.nodeName"),
            Self::UnknownConstraint => f.write_str("another scheduler or a scheduling gate decides where it can run"),
            Self::NoOtherNode => f.write_str("no other node accepts it and has room for it"),
            Self::MachineRunning => f.write_str("the node's machine still responds, so the pod may be running"),
            Self::BehindNat => f.write_str("the node is behind NAT and cannot be probed, so the pod may be running"),
        }
    }
}
