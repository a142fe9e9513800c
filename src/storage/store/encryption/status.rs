//! The encryption status of a member's disk, for display.

use raftsman_state::{Resource, View};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EncryptionStatus {
    /// The ID of the primary key; `None` if nothing is encrypted.
    pub key: Option<String>,
    /// The path of the key file.
    pub file: String,
    /// The resources that are encrypted.
    pub resources: Vec<String>,
    /// Why encryption is disabled.
    pub off: Option<String>,
    /// The data not yet encrypted with the primary key; `None` if everything is.
    pub left: Option<PendingReencryption>,
}

/// The data that remains to be re-encrypted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PendingReencryption {
    /// Objects in the state.
    pub objects: u64,
    /// Files of the log.
    pub files: u64,
}

/// Counts the objects to encrypt whose revision is in `revisions`.
pub(super) fn count_objects(
    view: &View,
    is_encrypted: impl Fn(&Resource) -> bool,
    revisions: RangeInclusive<u64>,
) -> u64 {
    let tables = view.tables().filter(|(resource, _)| is_encrypted(resource));
    let all = tables.flat_map(|(_, table)| table.list(None, None));
    all.filter(|object| revisions.contains(&object.revision)).count() as u64
}
