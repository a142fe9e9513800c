//! Reclaims released local-path volumes with policy Delete: orders the node to delete the directory, and keeps the
//! object until the node has reported.

use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_api::volumes::{DeleteOrder, directory_name, directory_node};
use raftsman_reconciler::objects::NODES;
use raftsman_state::Key;
use raftsman_state::View;

/// The next step for such a volume.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reclaim {
    /// Set the order annotation to this value.
    Order(String),
    /// The order is pending.
    Wait,
    /// Remove the object.
    Finish,
    /// Remove the object and leave the directory, with this warning. The node reports the directory as an orphan.
    Abandon(String),
}

pub(super) fn reclaim(view: &View, volume: &PersistentVolume) -> Reclaim {
    let name = directory_node(volume).unwrap_or_default();
    let abandon = |cause: &str| {
        let directory = directory_name(volume).unwrap_or_default();
        Reclaim::Abandon(format!("directory {directory:?} on node {name:?} is not deleted: {cause}"))
    };

    let node = view.get(&Key::new(&NODES, "", name));
    match (DeleteOrder::from_volume(volume), node) {
        (Some(DeleteOrder::Done), _) => Reclaim::Finish,
        // The order may have been withdrawn, and the directory used again, after the backup was taken.
        (Some(DeleteOrder::Pending(epoch)), _) if epoch != view.epoch() => {
            abandon("the order predates a restore of the cluster; see `raftsman orphans list`")
        }
        (_, None) => abandon("the node is not in the cluster"),
        (Some(DeleteOrder::Pending(_)), _) => Reclaim::Wait,
        (None, _) => Reclaim::Order(DeleteOrder::Pending(view.epoch()).annotation(volume)),
    }
}
