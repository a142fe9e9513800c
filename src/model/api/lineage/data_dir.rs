//! Whether a host may run on the data directory that it finds.
//!
//! The directory holds a [`Stamp`]. The host keeps a [`Record`] of it beside its keys, where it outlives the directory.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// In `dataDir`.
pub const STAMP_FILE: &str = "owner.json";
/// In `pki.dir`.
pub const RECORD_FILE: &str = "data-dir.json";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Owner {
    pub cluster_id: String,
    pub host: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    pub owner: Owner,
    /// Random, and new whenever the host starts on an empty directory.
    pub id: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    pub stamp: Stamp,
    /// The innermost mount point that holds the directory.
    pub mount_point: PathBuf,
    pub store_has_own_disk: bool,
}

/// The data directory as it is now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observed {
    pub stamp: Option<Stamp>,
    /// The innermost mount point that holds the directory.
    pub mount_point: PathBuf,
    pub store: StoreDir,
}

/// The state of `DATA_DIR/store`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreDir {
    MountPoint,
    Populated,
    Empty,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("it was on the disk at {}, which is not mounted; mount it", .0.display())]
    NotMounted(PathBuf),
    #[error("its directory `store` was a disk of its own, which is not mounted; mount it")]
    StoreNotMounted,
    #[error("it belongs to host {} of cluster {}; correct the configuration or mount this host's disk", .0.host, .0.cluster_id)]
    OtherOwner(Owner),
    #[error(
        "it is not the directory that this host last ran on; put that one back. A master that has rejoined since must \
         not use the outdated `store` in this one"
    )]
    Replaced,
}

/// The host may start, once `record` and its stamp are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Start {
    pub record: Record,
    /// The host has lost its data. Its master rejoins and founds nothing, and its volumes count as lost.
    pub was_emptied: bool,
}

/// Decides whether the host starts. A directory of release 0.1 has neither stamp nor record, and is adopted.
///
/// # Errors
/// The host's data is probably elsewhere.
pub fn plan_start(owner: &Owner, record: Option<&Record>, observed: &Observed, new_id: u64) -> Result<Start, Refusal> {
    // Keys for another host or cluster were installed over the earlier ones.
    let record = record.filter(|record| record.stamp.owner == *owner);

    let stamp = match (&observed.stamp, record) {
        (Some(stamp), _) if stamp.owner != *owner => return Err(Refusal::OtherOwner(stamp.owner.clone())),
        (Some(stamp), Some(record)) if *stamp != record.stamp => return Err(Refusal::Replaced),
        (Some(stamp), _) => stamp.clone(),
        (None, Some(record)) if !observed.mount_point.starts_with(&record.mount_point) => {
            return Err(Refusal::NotMounted(record.mount_point.clone()));
        }
        (None, _) => Stamp { owner: owner.clone(), id: new_id },
    };

    let store_has_own_disk = match observed.store {
        StoreDir::MountPoint => true,
        StoreDir::Populated => false,
        StoreDir::Empty => record.is_some_and(|record| record.store_has_own_disk),
    };

    Ok(Start {
        was_emptied: record.is_some() && observed.stamp.is_none(),
        record: Record { stamp, mount_point: observed.mount_point.clone(), store_has_own_disk },
    })
}

/// Decides whether the host's master starts, given the record from [`plan_start`]. Its node does not depend on this.
///
/// # Errors
/// The store's disk is missing.
pub fn may_open_store(record: &Record, store: StoreDir) -> Result<(), Refusal> {
    if record.store_has_own_disk && store == StoreDir::Empty { Err(Refusal::StoreNotMounted) } else { Ok(()) }
}

/// Whether the directory was emptied, replaced or covered under a running host, which must then exit.
pub fn has_changed(at_start: &Observed, now: &Observed) -> bool {
    let is_store_covered = now.store == StoreDir::MountPoint && at_start.store != StoreDir::MountPoint;
    // After a start on a full disk, the host's other process may write the first stamp.
    let has_lost_stamp = at_start.stamp.is_some() && now.stamp != at_start.stamp;

    has_lost_stamp || now.mount_point != at_start.mount_point || is_store_covered
}
