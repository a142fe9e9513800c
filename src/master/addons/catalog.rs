//! The replicated catalog: the accepted version of each manifest file, and the copies that each master has.

use crate::records::{self, RecordError};
use raftsman_state::store::Members;
use raftsman_state::{Compare, Key, View};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Followed by a hash. Contents are separate records, so that no transaction has to hold more than one file.
pub(crate) const CONTENT_PREFIX: &str = "content/";

/// Paths are relative to the manifest directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Catalog {
    /// The store's epoch in which `masters` was recorded.
    pub epoch: u64,
    /// The hash of each file's accepted version. A deleted file stays as `None`, so that an old copy does not revive it.
    pub files: BTreeMap<String, Option<String>>,
    /// By member ID.
    pub masters: BTreeMap<u64, Copies>,
}

/// One master's directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Copies {
    /// The last valid version of each file.
    pub files: BTreeMap<String, Version>,
    /// Accepted versions that were deleted here while another master still had them.
    pub deleted: BTreeMap<String, Version>,
    /// Why a file or directory cannot be used.
    pub problems: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Version {
    pub hash: String,
    /// Seconds and nanoseconds. Compared only with earlier values from the same master.
    pub modified: (i64, i64),
}

pub(crate) fn content_key(hash: &str) -> Key {
    records::key(&format!("{CONTENT_PREFIX}{hash}"))
}

impl Catalog {
    pub fn key() -> Key {
        records::key("catalog")
    }

    /// Holds while the catalog is as in `view`.
    pub fn unchanged_since(view: &View) -> Compare {
        match view.get(&Self::key()) {
            Some(stored) => Compare::Revision(Self::key(), stored.revision),
            None => Compare::Absent(Self::key()),
        }
    }

    /// Omits the copies of former members, and all copies from before a restore, which describe other machines or times.
    pub fn read(view: &View, members: &Members) -> Result<Self, RecordError> {
        let stored = view.get(&Self::key()).map(|stored| serde_json::from_slice::<Self>(&stored.json()));
        let mut catalog = stored.transpose()?.unwrap_or_default();
        let is_same_epoch = catalog.epoch == view.epoch();
        catalog.masters.retain(|id, _| is_same_epoch && members.get(*id).is_some());
        Ok(Self { epoch: view.epoch(), ..catalog })
    }

    /// The path and hash of each file to apply.
    pub fn accepted(&self) -> impl Iterator<Item = (&str, &str)> {
        self.files.iter().filter_map(|(path, hash)| Some((path.as_str(), hash.as_deref()?)))
    }

    pub fn is_accepted(&self, path: &str, version: &Version) -> bool {
        self.files.get(path).and_then(Option::as_ref) == Some(&version.hash)
    }

    /// The masters that have the accepted version of a file.
    pub fn holders(&self, path: &str) -> Vec<u64> {
        let holds = |copies: &Copies| copies.files.get(path).is_some_and(|version| self.is_accepted(path, version));
        self.masters.iter().filter(|(_, copies)| holds(copies)).map(|(id, _)| *id).collect()
    }

    /// Describes each file on a master that is not applied. Such a file may define any object, so it suspends pruning.
    pub fn unapplied_copies(&self, members: &Members) -> Vec<String> {
        let mut lines = Vec::new();
        for (id, copies) in &self.masters {
            let master = names(members, &[*id]);
            lines.extend(copies.problems.values().map(|problem| format!("on {master}: {problem}")));

            for (path, version) in &copies.files {
                if self.is_accepted(path, version) || copies.problems.contains_key(path) {
                    continue;
                }

                let holders = names(members, &self.holders(path));
                let reason = if self.files.get(path).is_some_and(Option::is_none) {
                    "the file was deleted from the cluster; delete this copy too, or `touch` it to apply it".to_owned()
                } else if holders.is_empty() {
                    "it differs from the applied version, which no master has; `touch` it to apply it".to_owned()
                } else {
                    format!("it differs from the applied version; edit the file on {holders} and copy it from there")
                };

                lines.push(format!("on {master}: {path} is not applied: {reason}"));
            }
        }

        lines
    }

    /// Describes each file that is gone from a master but still applied.
    pub fn missing_copies(&self, members: &Members) -> Vec<String> {
        let describe = |(path, _): (&str, &str)| {
            if !self.masters.values().any(|copies| copies.files.contains_key(path)) {
                return Some(format!(
                    "{path} is on no master, but stays applied; copy it to a master, and to prune it, delete it there"
                ));
            }

            let was_deleted =
                |copies: &Copies| copies.deleted.get(path).is_some_and(|version| self.is_accepted(path, version));
            let holders = names(members, &self.holders(path));
            let is_pending = !holders.is_empty() && self.masters.values().any(was_deleted);
            is_pending
                .then(|| format!("{path} was deleted, but stays applied; to prune it, also delete it on {holders}"))
        };

        self.accepted().filter_map(describe).collect()
    }
}

fn names(members: &Members, ids: &[u64]) -> String {
    let names: Vec<&str> = ids.iter().filter_map(|id| members.get(*id)).map(|member| member.name.as_str()).collect();
    names.join(", ")
}
