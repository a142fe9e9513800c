//! The `Controller` trait. A new controller needs one file, and one line in `raftsman_controllers::all`.

use crate::{Now, Plan, WorkKey};
use raftsman_state::{Change, Resource, View};

/// A reconciler as a pure function of a [`View`].
pub trait Controller: Send + Sync + 'static {
    /// The name used in logs and Events (`replicaset-controller`).
    fn name(&self) -> &'static str;

    /// Whether this controller waits for no other: it has its own dispatcher, and its resync starts at once, at full
    /// speed. For scheduling and node liveness.
    fn is_urgent(&self) -> bool {
        false
    }

    /// Whether changes of this resource are passed to [`Self::affected_keys`]. The result must be constant.
    fn watches(&self, _resource: &Resource) -> bool {
        true
    }

    /// Whether [`Self::affected_keys`] may take long, because it builds an index or shares a lock with a planner that
    /// does. Such a controller has its own dispatcher, which runs on a blocking thread.
    fn may_block(&self) -> bool {
        false
    }

    /// The keys to reconcile after a change. Must use indexes, so that the cost depends on the affected objects and not
    /// on the cluster's size. A new leader also passes the last changes before its leadership, unless the controller is
    /// urgent. `view` may be newer than the change.
    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey>;

    /// The keys for a resync: when a leader starts, and after it has missed changes. They are planned in the
    /// background, after the keys from changes, so `affected_keys` and `plan` may be called before this. Keys whose
    /// plan would be empty and would not requeue can be left out.
    fn all_keys(&self, view: &View) -> Vec<WorkKey>;

    /// Plans the actions that reconcile one key.
    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan;
}
