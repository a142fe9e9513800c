//! The `NodeVolumeLimits` plugin: per-node limits on CSI volumes.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/nodevolumelimits/csi.go`.

use super::{NodeEvaluator, Plugin, PreFilterResult, Rejection};
use crate::events::ClusterEvent;
use crate::index::CSI_NODES;
use crate::volumes::{CsiVolume, csi_volume};
use crate::{Index, NodeInfo, PodInfo};
use k8s_openapi::api::storage::v1::CSINode;
use raftsman_reconciler::objects;
use raftsman_state::Key;
use std::collections::{BTreeMap, BTreeSet};

/// Rejects nodes on which the pod would exceed a driver's volume limit in `CSINode`.
pub struct VolumeLimits;

struct Limits<'a> {
    index: &'a Index,
    wanted: BTreeSet<CsiVolume>,
}

impl Plugin for VolumeLimits {
    fn name(&self) -> &'static str {
        "NodeVolumeLimits"
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, index: &'a Index) -> PreFilterResult<'a> {
        if pod.claims.is_empty() || index.view.table(&CSI_NODES).is_none_or(|all| all.is_empty()) {
            return PreFilterResult::Skip;
        }
        let volumes = pod.claims.iter().filter_map(|claim| csi_volume(&index.view, pod.key.namespace(), claim));
        let wanted: BTreeSet<CsiVolume> = volumes.collect();
        if wanted.is_empty() { PreFilterResult::Skip } else { PreFilterResult::evaluate(Limits { index, wanted }) }
    }

    fn should_requeue(&self, pod: &PodInfo, event: &ClusterEvent, _index: &Index) -> bool {
        match event {
            ClusterEvent::Node { before, after } => before.is_none() && after.is_some(),
            ClusterEvent::PodLeft { pod: left, .. } => !left.claims.is_empty(),
            event => super::volume_binding::is_volume_event(pod, event),
        }
    }
}

impl NodeEvaluator<'_> for Limits<'_> {
    fn filter(&self, node: &NodeInfo) -> Option<Rejection> {
        let view = &self.index.view;
        let (_, csi) = objects::get::<CSINode>(view, &Key::new(&CSI_NODES, "", &node.name))?;
        let limit = |driver: &str| {
            let driver = csi.spec.drivers.iter().find(|known| known.name == driver)?;
            driver.allocatable.as_ref()?.count.and_then(|count| usize::try_from(count).ok())
        };

        let attached = node.claims.keys().filter_map(|claim| claim.split_once('/'));
        let attached: BTreeSet<CsiVolume> =
            attached.filter_map(|(namespace, claim)| csi_volume(view, namespace, claim)).collect();
        let mut count: BTreeMap<&str, usize> = BTreeMap::new();
        attached.union(&self.wanted).for_each(|volume| *count.entry(&volume.driver).or_default() += 1);

        // A driver for which the pod adds no volume may already be over its limit.
        let adds_volume = |driver: &str| self.wanted.difference(&attached).any(|volume| volume.driver == driver);
        let over =
            count.iter().any(|(driver, count)| adds_volume(driver) && limit(driver).is_some_and(|max| *count > max));
        over.then(|| Rejection::resolvable("node(s) exceed max volume count"))
    }
}
