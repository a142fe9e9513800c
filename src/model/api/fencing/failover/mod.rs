//! The one rule that decides whether a pod may be given up before Kubernetes would give it up.
//!
//! It is an allow list: each part names the owners, volumes and constraints that are known to be safe, and returns a
//! [`WaitReason`] for anything else. A list of exceptions would lose data with each kind that nobody thought of.
//!
//! | Part | Asks | Decides |
//! |---|---|---|
//! | [`storage_wait`] | Does the data follow the pod? | Freezing and release; nodes and leaders must agree on it |
//! | [`release_wait`] | Has the old pod provably stopped writing? | Release |
//! | [`workload_wait`] | Does a controller replace the pod, and may it be evicted? | Rebalancing, with the first |
//! | [`Failover::for_pod`] | All of these, and is there a node for the replacement? | Eviction |
//!
//! Freezing depends on storage alone, because it is decided when the pod starts, while owners and annotations can change
//! later. That releases nothing early: a release follows an eviction or a deletion.

mod lease;
mod reason;
mod release;
mod storage;
#[cfg(test)]
mod tests;

pub use lease::LeaseSource;
pub use reason::WaitReason;
pub use release::{PROTECTED_CONDITION, StorageLookup, release_wait, unrevocable_volume};
pub use storage::{fences_while_running, is_tied_to_node, may_be_remote, scratch_volume, storage_wait};

use super::{ANNOTATION, FREEZE, has_identity};
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

/// The condition of a pod on a lost node. While it is `True`, the pod has a replacement and does not count as a replica.
/// While it is `False`, its reason is a [`WaitReason`] or [`RETURNED_REASON`].
pub const REPLACED_CONDITION: &str = "raftsman.io/Replaced";
/// The pod's node is back, so the pod counts again and its replacement is removed.
pub const RETURNED_REASON: &str = "NodeReturned";
/// On a Node, written by masters once [`Rules::Current`] applies. It tells the agent, which does not know the level.
pub const RULES_ANNOTATION: &str = "raftsman.io/failover-level";

/// The cluster autoscaler's annotation, with which users mark pods that must not be moved for convenience.
const SAFE_TO_EVICT_ANNOTATION: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";

/// Which version of the rule applies. A leader of 0.2.0 assumes that nodes freeze every pod that it would release, so
/// nodes may freeze fewer only once no such leader can return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rules {
    Level4,
    Current,
}

impl Rules {
    /// The cluster level at which [`Self::Current`] begins.
    pub const FIRST_LEVEL: u32 = 5;

    /// Level 0 is that of a new cluster, whose first leader has yet to set it.
    pub fn for_level(cluster_level: u32) -> Self {
        if (1..Self::FIRST_LEVEL).contains(&cluster_level) { Self::Level4 } else { Self::Current }
    }

    fn applies(self, reason: &WaitReason) -> bool {
        self == Self::Current || reason.exists_at_level_4()
    }
}

/// What a leader can look up about one pod.
pub trait FailoverLookup: StorageLookup {
    /// [`release_wait`] under the policy of the pod's Node.
    fn release_wait(&self, pod: &Pod) -> Option<WaitReason>;

    /// Whether the controller sets `spec.nodeName` itself.
    fn controller_names_node(&self, owner: &OwnerReference) -> bool;

    /// Whether the built-in scheduler alone places the replacement, without a gate or another scheduler.
    fn is_scheduled_here(&self, owner: &OwnerReference, spec: &PodSpec) -> bool;

    /// Whether another ready node accepts the pod and has room for it.
    fn has_other_node(&self, spec: &PodSpec) -> bool;
}

/// What happens to a pod as soon as its machine is lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failover {
    /// It is deleted.
    Evict,
    /// Its controller starts a replacement, but it keeps its scratch volumes in case the node returns.
    Replace,
    /// It stays for as long as it would in Kubernetes.
    Wait(WaitReason),
}

impl Failover {
    /// For a pod whose author has left the time of its eviction to raftsman.
    pub fn for_pod(pod: &Pod, rules: Rules, lookup: &impl FailoverLookup) -> Self {
        let is_annotated = fencing_annotation(pod).is_some();
        if chooses_freeze(pod) || (rules == Rules::Level4 && is_annotated) {
            return Self::Evict;
        }

        // A claim without a volume holds no data, unless the pod has already used it.
        let storage = storage_wait(pod, rules, |claim| lookup.bound_volume(claim))
            .filter(|reason| *reason != WaitReason::UnboundClaim || (rules == Rules::Current && has_started(pod)));

        // The search for a node comes last, because it reserves capacity.
        let reason = storage
            .or_else(|| workload_wait(pod, rules))
            .or_else(|| overlap_wait(pod, lookup))
            .or_else(|| placement_wait(pod, rules, lookup));

        let keeps_replicas = matches!(Owner::of(pod), Some(Owner::Replicas));
        match reason {
            Some(reason) => Self::Wait(reason),
            None if rules == Rules::Current && keeps_replicas && scratch_volume(pod).is_some() && !has_claim(pod) => {
                Self::Replace
            }
            None => Self::Evict,
        }
    }
}

/// Why the pod's controller or author keeps it from being given up early, if so.
pub fn workload_wait(pod: &Pod, rules: Rules) -> Option<WaitReason> {
    let by_owner = match Owner::of(pod) {
        Some(Owner::Replicas | Owner::StatefulSet) => None,
        Some(Owner::Job) => has_started(pod).then_some(WaitReason::StartedJob),
        Some(Owner::DaemonSet) => Some(WaitReason::DaemonSet),
        Some(Owner::Unknown(owner)) => Some(WaitReason::UnknownOwner(format!("{} {}", owner.api_version, owner.kind))),
        None => Some(WaitReason::NoController),
    };
    let by_author = (annotation(pod, SAFE_TO_EVICT_ANNOTATION) == Some("false")).then_some(WaitReason::NotSafeToEvict);

    by_owner.into_iter().chain(by_author).find(|reason| rules.applies(reason))
}

/// Why the replacement would wait for a release that does not come, or share a volume with the lost node.
fn overlap_wait(pod: &Pod, lookup: &impl FailoverLookup) -> Option<WaitReason> {
    if !has_identity(pod) {
        return None;
    }

    let reuses_name = matches!(Owner::of(pod), Some(Owner::StatefulSet));
    lookup.release_wait(pod).filter(|reason| match reason {
        WaitReason::UnboundClaim => false,
        WaitReason::UnrevocableVolume(_) => true,
        _ => reuses_name,
    })
}

fn placement_wait(pod: &Pod, rules: Rules, lookup: &impl FailoverLookup) -> Option<WaitReason> {
    let Some((owner, spec)) = controller(pod).zip(pod.spec.as_ref()) else {
        return Some(WaitReason::NoController);
    };

    if lookup.controller_names_node(owner) {
        return Some(WaitReason::NamedNode);
    }
    if rules == Rules::Current && !lookup.is_scheduled_here(owner, spec) {
        return Some(WaitReason::UnknownConstraint);
    }

    (!lookup.has_other_node(spec)).then_some(WaitReason::NoOtherNode)
}

/// A pod's controller. The group counts too, because operators define kinds with the names of built-in ones.
enum Owner<'a> {
    /// A ReplicaSet or ReplicationController.
    Replicas,
    StatefulSet,
    Job,
    DaemonSet,
    Unknown(&'a OwnerReference),
}

impl<'a> Owner<'a> {
    fn of(pod: &'a Pod) -> Option<Self> {
        let owner = controller(pod)?;
        let group = owner.api_version.rsplit_once('/').map_or("", |(group, _)| group);

        Some(match (group, owner.kind.as_str()) {
            ("apps", "ReplicaSet") | ("", "ReplicationController") => Self::Replicas,
            ("apps", "StatefulSet") => Self::StatefulSet,
            ("apps", "DaemonSet") => Self::DaemonSet,
            ("batch", "Job") => Self::Job,
            _ => Self::Unknown(owner),
        })
    }
}

/// Whether the pod's author has asked for a failover, whatever its owner and volumes.
pub fn chooses_freeze(pod: &Pod) -> bool {
    fencing_annotation(pod) == Some(FREEZE)
}

fn fencing_annotation(pod: &Pod) -> Option<&str> {
    annotation(pod, ANNOTATION)
}

fn annotation<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    pod.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

fn controller(pod: &Pod) -> Option<&OwnerReference> {
    pod.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))
}

fn has_started(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.start_time.is_some())
}

/// A pod with a claim is taken to keep its data there, and not in its scratch volumes.
fn has_claim(pod: &Pod) -> bool {
    storage::volumes(pod).any(|volume| volume.persistent_volume_claim.is_some())
}
