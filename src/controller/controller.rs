//! The `Controller` trait. A new controller needs one file, and one line in [`crate::all_keys`].

use crate::{Now, Plan, WorkKey};
use raftsman_state::{Change, View};

/// A reconciler as a pure function of a [`View`].
pub trait Controller: Send + Sync + 'static {
    /// The name used in logs and Events (`replicaset-controller`).
    fn name(&self) -> &'static str;

    /// Whether this controller sees changes without waiting for other controllers to process them. For scheduling and
    /// node liveness.
    fn is_urgent(&self) -> bool {
        false
    }

    /// The keys to reconcile after a change. Must use indexes, so that the cost depends on the affected objects and not
    /// on the cluster's size.
    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey>;

    /// All keys, for a full resync: when a leader starts, and after it has missed changes.
    fn all_keys(&self, view: &View) -> Vec<WorkKey>;

    /// Plans the actions that reconcile one key.
    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan;
}
