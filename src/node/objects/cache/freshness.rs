//! Tracks which objects are current, as opposed to cached or retained. Destructive actions rely only on current state.

use super::Name;
use std::collections::BTreeSet;

/// Maintained by the stream. After a start, only the last epoch and the orphaned pods are known.
#[derive(Debug, Default)]
pub struct Freshness {
    /// The masters' epoch, from the end of a stream's full sync until that stream ends.
    pub epoch: Option<u64>,
    /// The epoch of the masters that the node has last heard from, even if their sync was cut short.
    pub last_epoch: u64,
    /// PersistentVolumes whose latest version came over the current stream.
    pub volumes: BTreeSet<String>,
    /// UIDs of volumes whose order to delete or recycle predates a rollback of the masters.
    pub void_orders: BTreeSet<String>,
    /// Pods that restored masters do not know, and that the node keeps.
    pub orphaned_pods: BTreeSet<Name>,
}
