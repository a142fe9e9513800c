//! Decides when a fenced volume may be detached from a lost node: once the node's lease has expired, by the same
//! evidence that releases a pod. It keeps no state, so a new leader counts from its own start.

use crate::Heartbeats;
use crate::fencing::{self, ReleaseDecision};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use raftsman_api::fencing::{VOLUME_FENCING_ANNOTATION, VolumeFencingReport, fences_volumes};
use raftsman_reconciler::Now;
use raftsman_reconciler::objects::{self, CSI_DRIVERS, NODES};
use raftsman_state::{Key, View};
use std::time::Duration;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FencedDetach {
    /// The node has shut down the volume's file system.
    Now,
    /// Check again after this long.
    After(Duration),
    /// The node may still write to the volume, for this reason.
    NotFenced(String),
}

fn is_enabled(view: &View, driver: &str) -> bool {
    let driver = objects::get::<CSIDriver>(view, &Key::new(&CSI_DRIVERS, "", driver));
    driver.is_some_and(|(_, driver)| fences_volumes(&driver))
}

/// `unique_name` is the volume's name in the node's status. `min_deadline` is the cluster's fencing deadline.
pub(super) fn decide(
    view: &View,
    attachment: &VolumeAttachment,
    unique_name: &str,
    heartbeats: &dyn Heartbeats,
    min_deadline: Duration,
    now: &Now,
) -> FencedDetach {
    let driver = attachment.spec.attacher.as_str();
    if !is_enabled(view, driver) {
        return FencedDetach::NotFenced(format!(
            "CSIDriver {driver} is not annotated {VOLUME_FENCING_ANNOTATION}=true"
        ));
    }

    let node_name = attachment.spec.node_name.as_str();
    let node = objects::get::<Node>(view, &Key::new(&NODES, "", node_name)).map(|(_, node)| node);
    let mut report = node.as_deref().map(VolumeFencingReport::of).unwrap_or_default();
    let Some(node) = node.filter(|_| report.fenced.contains(unique_name)) else {
        let reason = report.unfenced.remove(unique_name);
        return FencedDetach::NotFenced(reason.unwrap_or_else(|| "the node has not reported it as fenced".to_owned()));
    };

    if fencing::is_unseen_since_restore(view, node_name) {
        return FencedDetach::NotFenced("the node's report predates the restore of the cluster".to_owned());
    }

    // Read after the View, so that the report in the View is no newer than the lease.
    let last_seen = heartbeats.last_seen(node_name);
    let confirmed = heartbeats.silence_confirmed(node_name);
    match fencing::node_lease(&node, last_seen, confirmed, min_deadline).decision(now) {
        ReleaseDecision::Now => FencedDetach::Now,
        ReleaseDecision::After(left) => FencedDetach::After(left),
        ReleaseDecision::Unconfirmed(overdue) if overdue < fencing::CONFIRMATION_TIMEOUT => {
            FencedDetach::After(fencing::CONFIRMATION_RECHECK_INTERVAL)
        }
        ReleaseDecision::Unconfirmed(_) | ReleaseDecision::Never => FencedDetach::After(fencing::CONFIRMATION_TIMEOUT),
    }
}
