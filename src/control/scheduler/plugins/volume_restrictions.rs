//! The `VolumeRestrictions` plugin: exclusive disks and PVCs.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/volumerestrictions/volume_restrictions.go`.

use super::{NodeEvaluator, Plugin, PreFilterResult, Rejection};
use crate::disk::Disk;
use crate::events::ClusterEvent;
use crate::{Index, NodeInfo, PodInfo};
use std::sync::Arc;

/// Rejects nodes on which another pod has a conflicting disk mount, and all nodes while another pod uses one of the
/// pod's `ReadWriteOncePod` PVCs.
pub struct VolumeRestrictions;

struct Restrictions<'a> {
    pod: &'a PodInfo,
    exclusive: &'a [Arc<str>],
    /// Uses of these claims by other pods.
    uses: i64,
}

fn conflict(wanted: &[Disk], used: &[Disk]) -> bool {
    wanted.iter().any(|disk| used.iter().any(|used| disk.conflicts(used)))
}

fn uses(pod: &PodInfo, claims: &[Arc<str>]) -> usize {
    pod.claims.iter().filter(|claim| claims.contains(claim)).count()
}

impl Plugin for VolumeRestrictions {
    fn name(&self) -> &'static str {
        "VolumeRestrictions"
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, index: &'a Index) -> PreFilterResult<'a> {
        let exclusive = pod.placement.as_ref().map(|placement| &placement.volumes.exclusive[..]).unwrap_or_default();
        let others = exclusive.iter().map(|claim| index.pods.claim_users(pod.key.namespace(), claim)).sum::<usize>();
        if pod.disks.is_empty() && exclusive.is_empty() {
            return PreFilterResult::Skip;
        }
        PreFilterResult::evaluate(Restrictions { pod, exclusive, uses: i64::try_from(others).unwrap_or(i64::MAX) })
    }

    fn should_requeue(&self, pod: &PodInfo, event: &ClusterEvent, _index: &Index) -> bool {
        match event {
            ClusterEvent::Node { before, after } => before.is_none() && after.is_some() && !pod.disks.is_empty(),
            ClusterEvent::PodLeft { pod: left, .. } => {
                let same = left.key.namespace() == pod.key.namespace() && uses(left, &pod.claims) > 0;
                same || conflict(&pod.disks, &left.disks)
            }
            ClusterEvent::Claim(claim) => super::volume_binding::uses_claim(pod, claim),
            _ => false,
        }
    }
}

impl<'a> NodeEvaluator<'a> for Restrictions<'a> {
    fn filter(&self, node: &NodeInfo) -> Option<Rejection> {
        if conflict(&self.pod.disks, &node.disks) {
            return Some(Rejection::resolvable("node(s) had no available disk"));
        }
        (self.uses > 0).then(|| {
            Rejection::resolvable(
                "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod",
            )
        })
    }

    fn is_local(&self) -> bool {
        self.exclusive.is_empty()
    }

    fn adjust(&mut self, pod: &PodInfo, _node: &'a NodeInfo, delta: i64) {
        if pod.key.namespace() == self.pod.key.namespace() {
            self.uses += delta * i64::try_from(uses(pod, self.exclusive)).unwrap_or(0);
        }
    }
}
