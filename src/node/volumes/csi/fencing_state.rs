//! The state of volume fencing for one volume of one pod, and the pure decisions about it. [`super::fencing`] executes
//! them.

use super::volume::CsiVolume;
use serde::{Deserialize, Serialize};

pub(super) const POD_NOT_FENCED: &str = "its pod is not fenced";

/// A lease epoch. Its number is unique only within a boot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Epoch {
    pub boot_id: String,
    pub number: u32,
}

/// Stored in the volume's record. A record has none if its driver had no volume fencing when it was created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum FencingState {
    /// The pod is fenced but runs no container, and its supervisor does not know the volume.
    Pending,
    /// The pod's supervisor may shut the volume down when this epoch ends, but the node does not report that.
    Registered(Epoch),
    /// The pod's supervisor shuts the volume down when this epoch ends, and the node reports that.
    Reported(Epoch),
    /// The volume is not fenced, for this reason.
    Excluded(String),
}

/// The node's current boot and lease.
#[derive(Debug, Clone)]
pub(super) struct NodeLease {
    pub boot_id: String,
    /// `None` while the lease is not valid.
    pub epoch: Option<u32>,
}

impl FencingState {
    /// The state of a volume that a pod mounts for the first time.
    pub fn initial(volume: &CsiVolume, pod_is_fenced: bool) -> Option<Self> {
        let is_multi_node = volume.access_modes.iter().any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany");
        let exclusions = [
            (volume.block, "it is a raw block volume"),
            (is_multi_node, "its access modes allow several nodes"),
            (volume.driver_spec.attach_required == Some(false), "its driver does not attach volumes"),
            (!pod_is_fenced, POD_NOT_FENCED),
        ];
        let reason = exclusions.into_iter().find_map(|(applies, reason)| applies.then_some(reason));
        volume.fencing_enabled.then(|| reason.map_or(Self::Pending, |reason| Self::Excluded(reason.to_owned())))
    }

    /// Whether the volume is, was or will be fenced for this pod.
    pub fn is_fencing(&self) -> bool {
        !matches!(self, Self::Excluded(_))
    }

    /// The epoch at whose end a supervisor of this boot may shut the volume down.
    pub fn epoch(&self, lease: &NodeLease) -> Option<&Epoch> {
        match self {
            Self::Registered(epoch) | Self::Reported(epoch) => {
                Some(epoch).filter(|epoch| epoch.boot_id == lease.boot_id)
            }
            Self::Pending | Self::Excluded(_) => None,
        }
    }

    pub fn is_shut_down(&self, lease: &NodeLease) -> bool {
        self.epoch(lease).is_some_and(|epoch| Some(epoch.number) != lease.epoch)
    }

    /// Whether the driver may be called for the volume without a new grant. A driver may remount a volume in any call.
    pub fn allows_calls(&self, lease: &NodeLease) -> bool {
        !self.is_fencing() || self.epoch(lease).is_some_and(|epoch| Some(epoch.number) == lease.epoch)
    }
}

/// The action required before a volume is staged and published for a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum MountPlan {
    /// Nothing: the volume is mounted and fenced in the current epoch.
    Keep(FencingState),
    /// The pod needs a leader's grant, and the masters must have stored the node's current report.
    Fenced,
    /// The volume must stop being fenced for the node's other pods.
    Unfenced(Option<FencingState>),
    /// The file system was shut down, and must first be unmounted for all pods.
    Blocked,
}

/// `own` is the state in the pod's record, or the initial one; `all` are those in the volume's records.
pub(super) fn plan_mount(
    own: Option<FencingState>,
    pod_is_fenced: bool,
    all: &[FencingState],
    lease: &NodeLease,
) -> MountPlan {
    if all.iter().any(|state| state.is_shut_down(lease)) {
        return MountPlan::Blocked;
    }
    match own {
        Some(state) if state.epoch(lease).is_some() => MountPlan::Keep(state),
        Some(FencingState::Pending) if !pod_is_fenced => {
            MountPlan::Unfenced(Some(FencingState::Excluded(POD_NOT_FENCED.to_owned())))
        }
        Some(state) if state.is_fencing() => MountPlan::Fenced,
        own => MountPlan::Unfenced(own),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(boot_id: &str, number: u32) -> FencingState {
        FencingState::Reported(Epoch { boot_id: boot_id.to_owned(), number })
    }

    #[test]
    fn only_single_node_file_systems_of_fenced_pods_are_candidates() {
        let volume = CsiVolume { fencing_enabled: true, ..CsiVolume::default() };
        assert_eq!(FencingState::initial(&volume, true), Some(FencingState::Pending));
        assert_eq!(FencingState::initial(&CsiVolume::default(), true), None);

        let mut unattached = volume.clone();
        unattached.driver_spec.attach_required = Some(false);
        for (volume, pod_is_fenced, expected) in [
            (volume.clone(), false, "not fenced"),
            (CsiVolume { block: true, ..volume.clone() }, true, "raw block"),
            (CsiVolume { access_modes: vec!["ReadWriteMany".to_owned()], ..volume }, true, "several nodes"),
            (unattached, true, "does not attach"),
        ] {
            let state = FencingState::initial(&volume, pod_is_fenced);
            assert!(matches!(&state, Some(FencingState::Excluded(reason)) if reason.contains(expected)), "{state:?}");
        }
    }

    #[test]
    fn a_fenced_volume_is_mounted_again_only_with_a_grant_and_never_while_shut_down() {
        for (case, own, other, epoch, expected) in [
            ("agent restart", Some(listed("now", 2)), None, Some(2), MountPlan::Keep(listed("now", 2))),
            ("lease expired", Some(listed("now", 2)), None, None, MountPlan::Blocked),
            ("new epoch or thaw", Some(listed("now", 2)), None, Some(3), MountPlan::Blocked),
            ("reboot", Some(listed("earlier", 2)), None, Some(2), MountPlan::Fenced),
            ("second pod", Some(FencingState::Pending), Some(listed("now", 2)), Some(2), MountPlan::Fenced),
            ("pod after a shutdown", Some(FencingState::Pending), Some(listed("now", 1)), Some(2), MountPlan::Blocked),
            ("unfenced pod after a shutdown", None, Some(listed("now", 1)), Some(2), MountPlan::Blocked),
            ("driver without fencing", None, None, None, MountPlan::Unfenced(None)),
        ] {
            let lease = NodeLease { boot_id: "now".to_owned(), epoch };
            let all: Vec<FencingState> = own.clone().into_iter().chain(other).collect();
            assert_eq!(plan_mount(own, true, &all, &lease), expected, "{case}");
        }
    }
}
