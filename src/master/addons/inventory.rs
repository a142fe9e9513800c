//! The inventory: one record for each object that an add-on has applied.

use crate::records::{self, RecordError};
use raftsman_state::{Key, Op, Resource, View};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

const PREFIX: &str = "object/";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Applied {
    pub resource: String,
    pub namespace: String,
    pub name: String,
    pub uid: String,
    /// Whether the add-on created the object with this UID. Otherwise it only changed it, and must not prune it.
    pub created: bool,
    pub file: String,
    /// The hash of the document that was applied.
    pub hash: String,
}

/// By the key of the applied object.
pub(crate) type Inventory = BTreeMap<Key, Applied>;

pub(crate) fn read(view: &View) -> Result<Inventory, RecordError> {
    let mut inventory = Inventory::new();
    for record in records::with_prefix(view, PREFIX) {
        let applied: Applied = serde_json::from_slice(&record.json())?;
        inventory.insert(applied.object_key(), applied);
    }
    Ok(inventory)
}

impl Applied {
    pub fn object_key(&self) -> Key {
        Key::new(&Resource::from(self.resource.as_str()), &self.namespace, &self.name)
    }

    pub fn put(&self) -> Op {
        records::put(self.record_key(), &json!(self))
    }

    pub fn delete(&self) -> Op {
        Op::Delete { key: self.record_key() }
    }

    fn record_key(&self) -> Key {
        records::key(&format!("{PREFIX}{}:{}:{}", self.resource, self.namespace, self.name))
    }
}
