//! Reclaims a released replicated volume with policy Delete: orders its nodes to delete their copies, and keeps the object
//! until they have.

use crate::volumes::directory::Reclaim;
use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_api::replicated::{CopyReport, CopyState, Record};
use raftsman_api::volumes::DeleteOrder;
use raftsman_reconciler::objects::NODES;
use raftsman_state::{Key, View};

pub(in crate::volumes) fn reclaim(view: &View, volume: &PersistentVolume) -> Reclaim {
    // Only the record says which nodes to wait for. The controller reports a malformed one.
    let Ok(record) = Record::parse(volume) else { return Reclaim::Wait };
    let reports = CopyReport::all(volume);

    // The copy of a deleted Node becomes an orphan if that node returns.
    let exists = |node: &&String| view.get(&Key::new(&NODES, "", node)).is_some();
    let report = |node: &String| reports.get(node).filter(|report| report.cluster_epoch == view.epoch());
    let mut nodes = record.nodes.keys().filter(exists);

    match DeleteOrder::from_volume(volume) {
        // The order may have been withdrawn, and the volume used again, after the backup was taken.
        Some(DeleteOrder::Pending(epoch)) if epoch != view.epoch() => Reclaim::Abandon(
            "the copies are not deleted: the order predates a restore of the cluster; see `raftsman volume list`"
                .to_owned(),
        ),
        Some(_) => {
            let is_done = |report: &CopyReport| {
                report.state == CopyState::Absent || report.id().is_some_and(|id| !record.owns(id.lineage))
            };
            if nodes.all(|node| report(node).is_some_and(is_done)) { Reclaim::Finish } else { Reclaim::Wait }
        }
        None => {
            // An orphaned pod may still use it, which only the group knows.
            let is_known =
                record.group.is_some() || nodes.all(|node| report(node).is_some_and(|report| report.group.is_none()));

            // Without any copy, as after a restore without the volumes' data, no group is left to release an attachment.
            let has_nothing = |node: &String| {
                report(node).is_some_and(|report| report.state == CopyState::Absent && !report.is_mounted)
            };
            let is_gone = record.nodes.keys().filter(exists).all(has_nothing);
            let holders = record.attachment.iter().map(|order| &order.node);
            let is_attached = holders.filter(exists).any(|holder| !(is_gone && has_nothing(holder)));

            if record.cluster_epoch == view.epoch() && is_known && !is_attached {
                Reclaim::Order(DeleteOrder::Pending(view.epoch()).annotation(volume))
            } else {
                Reclaim::Wait
            }
        }
    }
}
