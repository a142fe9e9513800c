//! Per-master capacity records, published in the state, and the cluster-wide usage derived from them. Performs no I/O.

use crate::limits::MAX_HISTORY;
use raftsman_state::store::Members;
use raftsman_state::{Body, Key, Op, Resource, Txn, View};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Holds one record per member id. The API does not serve it.
const RESOURCE: &str = "raftsman/capacity";

/// The store counts as full when less than this is free.
const SMALL_OBJECT: u64 = 4 << 10;

/// One master's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Capacity {
    pub(crate) quota: u64,
    pub(crate) disk_low: bool,
    /// The master needs or has released its reserve. 0.2.0 neither writes nor reads this.
    #[serde(default)]
    pub(crate) disk_full: bool,
}

fn key(member: u64) -> Key {
    Key::new(&Resource::from(RESOURCE), "", &member.to_string())
}

impl Capacity {
    fn read(view: &View, member: u64) -> Option<Self> {
        serde_json::from_slice(&view.get(&key(member))?.json()).ok()
    }

    /// Returns the transaction that publishes the record; `None` if it is already stored.
    pub(crate) fn publish(self, view: &View, member: u64) -> Option<Txn> {
        if Self::read(view, member) == Some(self) {
            return None;
        }
        let body = Body::plain(serde_json::to_vec(&self).ok()?);
        Some(Txn { ops: vec![Op::Put { key: key(member), meta: Arc::default(), body }], ..Txn::default() })
    }
}

/// How full the cluster's store is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// Bytes of all objects.
    pub used_bytes: u64,
    /// The smallest quota among the voters.
    pub quota_bytes: u64,
    /// Names of the masters whose disks are low.
    pub low_disks: Vec<String>,
    /// Names of the masters that need or have released their reserve.
    pub full_disks: Vec<String>,
    /// The voters with enough disk space are not a majority. A minority with low disks may fail without an outage, and
    /// must not cause one.
    pub out_of_disk: bool,
    /// New objects are refused.
    pub full: bool,
    /// History beyond this means that compaction lags: twice what any voter would keep as leader.
    #[serde(skip)]
    pub history_limit: u64,
}

impl Usage {
    /// `own_quota` stands in until any voter has published its own.
    pub fn from_view(view: &View, members: &Members, own_quota: u64) -> Self {
        let voters = members.all.iter().filter(|member| member.voter);
        let voters: Vec<Option<Capacity>> = voters.map(|member| Capacity::read(view, member.id)).collect();
        let quota_bytes = voters.iter().flatten().map(|capacity| capacity.quota).min().unwrap_or(own_quota);

        let low = voters.iter().flatten().filter(|capacity| capacity.disk_low).count();
        let out_of_disk = low > 0 && 2 * low >= voters.len();

        let largest = voters.iter().map(|capacity| capacity.map_or(u64::MAX, |capacity| capacity.quota)).max();
        let names_with = |flag: fn(Capacity) -> bool| -> Vec<String> {
            let flagged = members.all.iter().filter(|member| Capacity::read(view, member.id).is_some_and(flag));
            flagged.map(|member| member.name.clone()).collect()
        };
        let used_bytes = view.object_bytes();

        Self {
            used_bytes,
            quota_bytes,
            low_disks: names_with(|capacity| capacity.disk_low),
            full_disks: names_with(|capacity| capacity.disk_full),
            out_of_disk,
            full: out_of_disk || used_bytes + SMALL_OBJECT > quota_bytes,
            history_limit: largest.unwrap_or(u64::MAX).min(2 * MAX_HISTORY),
        }
    }
}
