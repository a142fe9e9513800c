//! The `VolumeBinding` plugin: requires nodes on which the pod's volumes are accessible or can be provisioned.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/volumebinding/volume_binding.go` and `binder.go`.

use super::{NodeEvaluator, Plugin, PreFilterResult, Rejection};
use crate::events::ClusterEvent;
use crate::replicated::can_serve;
use crate::volume_supply::assign;
use crate::volumes::is_accessible;
use crate::{Index, NodeInfo, PodInfo, VolumeRequirements};
use raftsman_state::{Key, View};

pub struct VolumeBinding;

struct Volumes<'a> {
    required: &'a VolumeRequirements,
    view: &'a View,
}

pub(super) fn uses_claim(pod: &PodInfo, claim: &Key) -> bool {
    pod.key.namespace() == claim.namespace() && pod.claims.iter().any(|existing| **existing == *claim.name())
}

/// The queueing hint shared by the volume plugins.
pub(super) fn is_volume_event(pod: &PodInfo, event: &ClusterEvent) -> bool {
    match event {
        ClusterEvent::Node { before, after: Some(after) } => {
            before.as_ref().is_none_or(|before| before.labels != after.labels)
        }
        ClusterEvent::Claim(claim) => uses_claim(pod, claim),
        ClusterEvent::Volume => true,
        _ => false,
    }
}

impl Plugin for VolumeBinding {
    fn name(&self) -> &'static str {
        "VolumeBinding"
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, index: &'a Index) -> PreFilterResult<'a> {
        let Some(volumes) = pod.placement.as_ref().map(|placement| &placement.volumes) else {
            return PreFilterResult::Skip;
        };
        if let Some(error) = &volumes.error {
            return PreFilterResult::Unschedulable(error.to_string());
        }
        if volumes.bound.is_empty() && volumes.supplies.is_empty() {
            return PreFilterResult::Skip;
        }
        PreFilterResult::evaluate(Volumes { required: volumes, view: &index.view })
    }

    fn should_requeue(&self, pod: &PodInfo, event: &ClusterEvent, _index: &Index) -> bool {
        is_volume_event(pod, event)
    }
}

impl NodeEvaluator<'_> for Volumes<'_> {
    fn filter(&self, node: &NodeInfo) -> Option<Rejection> {
        if !self.required.bound.iter().all(|volume| is_accessible(volume, node)) {
            return Some(Rejection::unresolvable("node(s) didn't match PersistentVolume's node affinity"));
        }

        if !can_serve(&self.required.replicated, &node.name, self.view) {
            return Some(Rejection::unresolvable("node(s) could not hold a copy of a replicated volume"));
        }

        for (supply, volume) in self.required.supplies.iter().zip(assign(&self.required.supplies, node)) {
            if volume.is_some() {
                continue;
            }
            match &supply.provisioner {
                Some(provisioner) if provisioner.allows(node) && provisioner.has_capacity(node) => {}
                Some(provisioner) if provisioner.allows(node) => {
                    return Some(Rejection::unresolvable("node(s) did not have enough free storage"));
                }
                _ => return Some(Rejection::unresolvable("node(s) didn't find available persistent volumes to bind")),
            }
        }

        None
    }
}
