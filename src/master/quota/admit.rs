//! Decides whether a transaction fits into the store. Pure.

use crate::capacity::Usage;
use crate::limits::MIB;
use crate::throttle::WriteClass;
use raftsman_api::fencing;
use raftsman_apimachinery::value::At;
use raftsman_state::store::StoreError;
use raftsman_state::{Body, Key, Meta, Object, Op, Txn, View};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

/// Writes up to this size add little to log and history.
pub(crate) const SMALL_WRITE: u64 = 64 << 10;

/// Upper bound on what marking an object for deletion adds: a timestamp, finalizers, a condition.
const DELETION_MARK: u64 = 4 << 10;

/// The bytes that writes add to the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    /// Bytes added to the stored objects.
    pub(crate) growth: u64,
    /// Bytes added to the log and history.
    pub(crate) written: u64,
}

/// How much the cluster depends on a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    /// The masters' own records, and the mark for deletion, which each object gets once. Never refused.
    Exempt,
    /// Completes a deletion, or is a node's heartbeat. May exceed the quota by half.
    Critical,
    /// Keeps existing workloads running, or admits a master with more disk space. May exceed the quota by a quarter.
    Maintenance,
    Ordinary,
}

pub(crate) struct Put<'a> {
    pub(crate) key: &'a Key,
    meta: &'a Meta,
    pub(crate) body: &'a Body,
    before: Option<&'a Object>,
}

impl Put<'_> {
    pub(crate) fn growth(&self) -> u64 {
        self.body.footprint().saturating_sub(self.before.map_or(0, Object::footprint))
    }

    /// Whether this changes the status of a pod or its controller, which the cluster writes and a tenant does not.
    pub(crate) fn reports_workload_status(&self) -> bool {
        let resource = &self.key.resource;
        let is_workload = resource.as_str() == "pods" || matches!(resource.group(), "apps" | "batch");

        is_workload
            && self.growth() <= SMALL_WRITE
            && self.before.is_some_and(|before| status(&before.json()) != status(&self.body.json))
    }

    /// Whether this is a fencing grant, or marks a pod for eviction. Failovers and drains wait for these.
    pub(crate) fn grants_or_evicts(&self) -> bool {
        self.key.resource.as_str() == "pods"
            && self.before.is_some_and(|before| urgent_conditions(&before.json()) != urgent_conditions(&self.body.json))
    }

    pub(crate) fn priority(&self) -> Priority {
        let resource = self.key.resource.as_str();
        let namespace = self.key.namespace();

        // No CRD can have this group, which lacks a dot.
        if self.key.resource.group() == "raftsman" {
            return Priority::Exempt;
        }
        if resource == "coordination.k8s.io/leases" && namespace == "kube-node-lease" {
            return Priority::Critical;
        }
        if resource == "secrets" && namespace == "kube-system" && self.key.name().starts_with("bootstrap-token-") {
            return Priority::Maintenance;
        }

        let Some(before) = self.before else { return Priority::Ordinary };
        match resource {
            _ if self.meta.deleting && !before.meta.deleting && self.growth() <= DELETION_MARK => Priority::Exempt,
            _ if self.meta.deleting && self.growth() == 0 => Priority::Critical,
            "nodes" | "persistentvolumes" => Priority::Critical,
            // A tenant can grow an object that its finalizer holds, and must not use up the nodes' margin that way.
            _ if self.meta.deleting => Priority::Maintenance,
            "pods"
            | "endpoints"
            | "persistentvolumeclaims"
            | "discovery.k8s.io/endpointslices"
            | "coordination.k8s.io/leases" => Priority::Maintenance,
            _ if status(&before.json()) != status(&self.body.json) => Priority::Maintenance,
            _ => Priority::Ordinary,
        }
    }
}

pub(crate) fn puts<'a>(view: &'a View, txn: &'a Txn) -> impl Iterator<Item = Put<'a>> {
    txn.ops.iter().filter_map(move |op| match op {
        Op::Put { key, meta, body } => Some(Put { key, meta, body, before: view.get(key).map(|object| &**object) }),
        _ => None,
    })
}

/// The class in which a transaction is throttled; `None` for deletes, heartbeats and the masters' own records.
pub(crate) fn write_class(view: &View, txn: &Txn) -> Option<WriteClass> {
    let class = |put: Put<'_>| match put.priority() {
        Priority::Exempt => None,
        _ if put.body.footprint() > SMALL_WRITE => Some(WriteClass::Large),
        // A tenant can rewrite an object that its finalizer holds any number of times.
        Priority::Critical if !put.meta.deleting => None,
        Priority::Critical | Priority::Maintenance => Some(WriteClass::Maintenance),
        Priority::Ordinary => Some(WriteClass::Small),
    };
    puts(view, txn).filter_map(class).max()
}

/// The text of an object's `status`.
fn status(json: &[u8]) -> Option<&str> {
    #[derive(Deserialize)]
    struct Fields<'a> {
        #[serde(borrow)]
        status: Option<&'a RawValue>,
    }
    serde_json::from_slice::<Fields<'_>>(json).ok()?.status.map(RawValue::get)
}

fn urgent_conditions(pod: &[u8]) -> [Option<Value>; 2] {
    let parsed: Value = status(pod).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();

    [fencing::CONDITION, "DisruptionTarget"]
        .map(|kind| parsed.list("conditions").iter().find(|condition| condition.text("type") == kind).cloned())
}

/// The limits in force.
#[derive(Debug, Clone)]
pub(crate) struct Budget {
    pub(crate) usage: Usage,
    /// The size at which the store was first seen over its quota. The margins count from there, so that a store far beyond a new
    /// or lowered quota keeps working.
    pub(crate) overrun: Option<u64>,
}

impl Budget {
    /// The cost of a transaction, if it fits beside the writes that are `in_flight`.
    pub(crate) fn admit(&self, view: &View, in_flight: Cost, txn: &Txn) -> Result<Cost, StoreError> {
        let mut cost = Cost::default();
        for put in puts(view, txn) {
            cost.growth += put.growth();
            cost.written += put.body.footprint();
            self.check(view, &put, in_flight.growth + cost.growth, in_flight.written + cost.written)?;
        }
        Ok(cost)
    }

    fn check(&self, view: &View, put: &Put<'_>, growth: u64, written: u64) -> Result<(), StoreError> {
        let Usage { quota_bytes: quota, out_of_disk, history_limit, .. } = self.usage;
        let used = view.object_bytes();

        let large = put.body.footprint() > SMALL_WRITE;
        let grows = put.growth() > 0;
        let over_quota = grows && used + growth > quota;
        let churning = large && view.history_bytes() + written > history_limit;
        if !over_quota && !out_of_disk && !churning {
            return Ok(());
        }

        let base = self.overrun.unwrap_or(used).max(quota);
        let priority = put.priority();
        let (ceiling, needs_disk) = match priority {
            Priority::Exempt => return Ok(()),
            Priority::Critical => (base + quota / 2, false),
            Priority::Maintenance => (base + quota / 4, large),
            Priority::Ordinary => (quota, large || grows),
        };

        if grows && used + growth > ceiling {
            let mib = |bytes: u64| bytes as f64 / MIB as f64;
            return Err(StoreError::Full(format!(
                "store quota exceeded: objects take {:.1} of {:.1} MiB, and {} needs {} bytes more; delete objects, or raise \
                 `storeQuota` on all masters",
                mib(used),
                mib(quota),
                put.key,
                put.growth()
            )));
        }

        if out_of_disk && needs_disk {
            return Err(StoreError::Full(format!(
                "the store's disk is nearly full on {}, so {} was not written; free space there, or delete objects",
                self.usage.low_disks.join(", "),
                put.key
            )));
        }

        if churning && priority != Priority::Critical {
            return Err(StoreError::Overloaded(
                "large objects are being written faster than history is compacted".into(),
            ));
        }

        Ok(())
    }
}
