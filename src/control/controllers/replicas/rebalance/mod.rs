//! Spreads the replicas that a failover has crowded together, once the lost node is back.
//!
//! Each move creates one additional pod, which the scheduler places like any other. When it is available, a crowded
//! replacement is evicted. StatefulSets are left alone, because their new pod cannot start first.

mod planner;
mod record;
mod rollout;
mod spread;
#[cfg(test)]
mod tests;

pub(crate) use record::{ANNOTATION, Record};
pub use spread::{Gain, Location, Spread};

use super::owner::{Owner, Replicated};
use crate::NodeSummary;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::ReplicationController;
use parking_lot::Mutex;
use planner::Planner;
use raftsman_reconciler::objects::{self, NODES, PODS, REPLICA_SETS, REPLICATION_CONTROLLERS};
use raftsman_reconciler::placement::PlacementCheck;
use raftsman_reconciler::{Controller, Now, Plan, PodSummary, WorkKey, ownership};
use raftsman_state::{Change, Key, Object, Resource, View};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

pub struct Rebalancer {
    /// If false, it only removes the records of earlier leaders.
    is_enabled: bool,
    placement: Arc<dyn PlacementCheck>,
    /// The last planned records that are not empty. They only decide which changes cause a plan.
    records: Mutex<HashMap<Key, Record>>,
    /// Entries for [`Record::lost_nodes`] that are not stored yet. A pod without a grace period is gone before any plan.
    unrecorded: Mutex<HashMap<Key, BTreeMap<String, i64>>>,
}

impl Rebalancer {
    pub fn new(is_enabled: bool, placement: Arc<dyn PlacementCheck>) -> Self {
        Self { is_enabled, placement, records: Mutex::default(), unrecorded: Mutex::default() }
    }

    fn waiting_for_node(&self, change: &Change) -> Vec<WorkKey> {
        let is_ready = |node: &Object| NodeSummary::of(node).is_ready;
        if !change.deleted && change.previous.as_deref().is_some_and(is_ready) == is_ready(&change.object) {
            return Vec::new();
        }

        let records = self.records.lock();
        let waiting = records.iter().filter(|(_, record)| record.lost_nodes.contains_key(change.key().name()));

        waiting.map(|(key, _)| key.clone()).collect()
    }
}

impl Controller for Rebalancer {
    fn name(&self) -> &'static str {
        "rebalance-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*PODS, &*NODES, &*REPLICA_SETS, &*REPLICATION_CONTROLLERS].contains(&resource)
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let object = &change.object;
        if object.key.resource == *NODES {
            return self.waiting_for_node(change);
        }

        let is_pod = object.key.resource == *PODS;
        let is_evicted =
            is_pod && (change.deleted || object.meta.deleting) && PodSummary::of(object).disrupted_since.is_some();
        let owner =
            if is_pod { ownership::controller_of(view, object.key.namespace(), &object.meta) } else { Some(object) };

        if let Some(owner) = owner.filter(|_| is_evicted && change.deleted)
            && let Some((node, evicted_at)) = planner::failover(view, object)
        {
            self.unrecorded.lock().entry(owner.key.clone()).or_default().entry(node).or_insert(evicted_at);
        }

        let affected = owner.filter(|owner| is_evicted || self.records.lock().contains_key(&owner.key));
        affected.map(|owner| owner.key.clone()).into_iter().collect()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        [objects::keys(view, &REPLICA_SETS), objects::keys(view, &REPLICATION_CONTROLLERS)].concat()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut unrecorded = self.unrecorded.lock().remove(key).unwrap_or_default();
        let owner = read_owner::<ReplicaSet>(view, key).or_else(|| read_owner::<ReplicationController>(view, key));
        let Some(owner) = owner else {
            self.records.lock().remove(key);
            return Plan::none();
        };

        let mut planner = Planner::new(view, &owner, self.placement.as_ref(), now);
        unrecorded.retain(|node, _| !owner.rebalance.lost_nodes.contains_key(node));
        planner.record.lost_nodes.extend(unrecorded.clone());

        if self.is_enabled && owner.replicas > 1 && !owner.subject.is_deleting() {
            planner.advance();
        } else {
            planner.record = Record::default();
        }

        if planner.record.is_empty() {
            self.records.lock().remove(key);
        } else {
            self.records.lock().insert(key.clone(), planner.record.clone());
        }

        // The write may fail.
        for (node, evicted_at) in
            unrecorded.into_iter().filter(|(node, _)| planner.record.lost_nodes.contains_key(node))
        {
            self.unrecorded.lock().entry(key.clone()).or_default().insert(node, evicted_at);
        }

        planner.into_plan()
    }
}

fn read_owner<T: Replicated>(view: &View, key: &Key) -> Option<Owner> {
    let object = view.get(key).filter(|_| key.resource == *T::resource())?;
    objects::decode::<T>(object)?.owner(object)
}
