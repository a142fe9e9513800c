//! Shows whether the cache still has all of the lists in which an absent object would allow something.
//!
//! The objects are separate files that are not synced, so any of them can be lost or return in an earlier version. One synced
//! file has a checksum of each list. It is a sum of the objects' hashes, so a change costs the same in any cluster.

use super::cache::{Cache, CachedObject};
use raftsman_node_objects::cache::{Losses, Name};
use raftsman_pki::{MEMBER_RECORDS, REVOCATIONS};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

/// The file's directory. No master sends this resource, so release 0.2.0 deletes it after a rollback.
const CHECKSUMS: &str = "raftsman.io/checksums";
const NODES: &str = "nodes";
const SECRETS: &str = "secrets";
const CONFIG_MAPS: &str = "configmaps";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Sums {
    /// Of the revocations and member records, with their content.
    revocations: u64,
    /// Of the Nodes' names. Their content changes too often for a synced write.
    nodes: u64,
    /// Of the names of Secrets and ConfigMaps. A pod would start without an optional one.
    #[serde(default)]
    references: u64,
}

#[derive(Default)]
pub(super) struct Checksums {
    /// By resource and name.
    hashes: HashMap<(String, Name), u64>,
    current: Sums,
    stored: Option<Sums>,
}

impl Checksums {
    /// Takes the stored sums out of the files that an earlier agent left.
    pub(super) fn take(cached: &mut Vec<CachedObject>) -> Self {
        let files: Vec<CachedObject> = cached.extract_if(.., |object| object.resource == CHECKSUMS).collect();

        Self { stored: files.first().and_then(|file| serde_json::from_slice(&file.json).ok()), ..Self::default() }
    }

    pub(super) fn put(&mut self, resource: &str, name: &Name, json: &[u8]) {
        self.remove(resource, name);
        let Some(sum) = self.current.of(resource) else { return };

        let content = if matches!(resource, REVOCATIONS | MEMBER_RECORDS) { json } else { &[][..] };
        let hash = hash(&[resource.as_bytes(), name.0.as_bytes(), name.1.as_bytes(), content]);
        *sum = sum.wrapping_add(hash);
        self.hashes.insert((resource.to_owned(), name.clone()), hash);
    }

    pub(super) fn remove(&mut self, resource: &str, name: &Name) {
        if let Some(sum) = self.current.of(resource)
            && let Some(hash) = self.hashes.remove(&(resource.to_owned(), name.clone()))
        {
            *sum = sum.wrapping_sub(hash);
        }
    }

    /// The lists that are not known to be as they were when they were last complete.
    pub(super) fn losses(&self) -> Losses {
        Losses {
            revocations: self.stored.is_none_or(|stored| stored.revocations != self.current.revocations),
            nodes: self.stored.is_none_or(|stored| stored.nodes != self.current.nodes),
            references: self.stored.is_none_or(|stored| stored.references != self.current.references),
        }
    }

    /// Call it only when the lists are complete.
    pub(super) fn store(&mut self, cache: &Cache) {
        if self.stored.replace(self.current) != Some(self.current)
            && let Ok(json) = serde_json::to_vec(&self.current)
        {
            cache.put_durably(CHECKSUMS, &(String::new(), "lists".to_owned()), json.into());
        }
    }
}

impl Sums {
    fn of(&mut self, resource: &str) -> Option<&mut u64> {
        match resource {
            REVOCATIONS | MEMBER_RECORDS => Some(&mut self.revocations),
            NODES => Some(&mut self.nodes),
            SECRETS | CONFIG_MAPS => Some(&mut self.references),
            _ => None,
        }
    }
}

fn hash(parts: &[&[u8]]) -> u64 {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(part);
        context.update(&[0]);
    }

    context.finish().as_ref().first_chunk().copied().map_or(0, u64::from_le_bytes)
}
