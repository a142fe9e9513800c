//! The `VolumeZone` plugin: zone and region labels on PVs.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/volumezone/volume_zone.go`.

use super::{NodeEvaluator, Plugin, PreFilterResult, Rejection};
use crate::constraint::{REGION, ZONE};
use crate::events::ClusterEvent;
use crate::{Index, NodeInfo, PodInfo};
use k8s_openapi::api::core::v1::PersistentVolume;

/// Rejects nodes outside the zones and regions of the pod's volumes.
pub struct VolumeZone;

/// Node labels and their allowed values, separated by `__`.
struct Zones<'a>(Vec<(&'static str, &'a str)>);

/// PV labels and the equivalent node labels.
const LABELS: [(&str, &str); 4] = [
    (ZONE, ZONE),
    (REGION, REGION),
    ("failure-domain.beta.kubernetes.io/zone", ZONE),
    ("failure-domain.beta.kubernetes.io/region", REGION),
];

fn topology_labels(volume: &PersistentVolume) -> impl Iterator<Item = (&'static str, &str)> {
    let labels = volume.metadata.labels.as_ref();
    LABELS.iter().filter_map(move |(label, node_label)| Some((*node_label, labels?.get(*label)?.as_str())))
}

impl Plugin for VolumeZone {
    fn name(&self) -> &'static str {
        "VolumeZone"
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, _index: &'a Index) -> PreFilterResult<'a> {
        let bound = pod.placement.as_ref().map(|placement| &placement.volumes.bound[..]).unwrap_or_default();
        let zones: Vec<_> = bound.iter().flat_map(|volume| topology_labels(volume)).collect();
        if zones.is_empty() { PreFilterResult::Skip } else { PreFilterResult::evaluate(Zones(zones)) }
    }

    fn should_requeue(&self, pod: &PodInfo, event: &ClusterEvent, _index: &Index) -> bool {
        super::volume_binding::is_volume_event(pod, event)
    }
}

impl NodeEvaluator<'_> for Zones<'_> {
    fn filter(&self, node: &NodeInfo) -> Option<Rejection> {
        // A node without zone labels passes: the cluster may have no zones.
        if LABELS.iter().all(|(label, _)| node.label(label).is_none()) {
            return None;
        }

        let old = |label: &str| {
            LABELS.iter().rev().find(|(_, node_label)| *node_label == label).and_then(|(old, _)| node.label(old))
        };
        let fits = |(label, values): &(&str, &str)| {
            let value = node.label(label).or_else(|| old(label));
            value.is_some_and(|value| values.split("__").any(|wanted| wanted == value))
        };

        (!self.0.iter().all(fits)).then(|| Rejection::unresolvable("node(s) had no available volume zone"))
    }
}
