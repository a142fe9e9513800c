//! Distinguishes a cluster from an earlier one with the same configuration.
//!
//! Masters that lost their stores form a new, empty cluster with the same name and cluster ID. Its `kube-system`
//! namespace is new, though, whereas a restore keeps that namespace.

use jiff::Timestamp;
use raftsman_backup::{Item, Reader};
use raftsman_state::store::Store;
use raftsman_state::{Key, Resource, View};
use serde_json::Value;
use std::io::Read;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterIdentity {
    pub uid: String,
    pub created: Timestamp,
}

impl ClusterIdentity {
    /// Returns `None` until the first leader has created the namespace and this master has received it.
    pub fn of(view: &View) -> Option<Self> {
        Self::from_json(&view.get(&namespace_key())?.body().json)
    }

    /// Reads a backup up to the namespace. Returns `None` if it is damaged or lacks that.
    pub fn of_backup(mut reader: Reader<impl Read>) -> Option<Self> {
        let key = namespace_key();
        loop {
            if let Item::Object(record) = reader.next_item().ok()??
                && record.key == key
            {
                return Self::from_json(&record.body.json);
            }
        }
    }

    fn from_json(namespace: &[u8]) -> Option<Self> {
        let json: Value = serde_json::from_slice(namespace).ok()?;
        let created = json["metadata"]["creationTimestamp"].as_str().and_then(|text| text.parse().ok());
        Some(Self { uid: json["metadata"]["uid"].as_str()?.to_owned(), created: created.unwrap_or_default() })
    }

    /// Waits until the identity is known, or the store has stopped.
    pub async fn wait_until_known(store: &dyn Store) {
        let mut revisions = store.revisions();
        while Self::of(&store.view()).is_none() && revisions.changed().await.is_ok() {}
    }
}

fn namespace_key() -> Key {
    Key::new(&Resource::from("namespaces"), "", "kube-system")
}
