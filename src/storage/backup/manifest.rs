//! The backup manifest: cluster identity, revision, members and object counts.

use raftsman_state::View;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A cluster member at the time of the backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberInfo {
    pub id: u64,
    /// Host name.
    pub name: String,
    /// `host:port` of its peer service.
    pub address: String,
    /// Whether it was a voter rather than a learner.
    pub voter: bool,
}

/// The first block of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The cluster's name.
    pub cluster: String,
    pub cluster_id: String,
    /// The revision at which the backup was taken.
    pub revision: u64,
    /// The cluster's epoch ([`View::epoch`]).
    pub epoch: u64,
    /// The creation time in Unix seconds.
    pub time: u64,
    /// The master that took the backup.
    pub master: String,
    /// The raftsman version of that master.
    pub program: String,
    pub members: Vec<MemberInfo>,
    /// The cluster's network settings as JSON (`NetworkConfig`); empty if unknown.
    pub network: String,
    /// Object counts by resource.
    pub counts: BTreeMap<String, u64>,
    /// The names of the included key and certificate files.
    pub keys: Vec<String>,
}

impl Manifest {
    /// Sets the revision, epoch and counts from `view`.
    pub fn update_from_view(&mut self, view: &View) {
        self.revision = view.revision();
        self.epoch = view.epoch();
        let non_empty = view.tables().filter(|(_, table)| !table.is_empty());
        self.counts = non_empty.map(|(resource, table)| (resource.as_str().to_owned(), table.len() as u64)).collect();
    }
}
