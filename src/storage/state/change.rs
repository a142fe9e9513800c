//! A change to one object, as kept in history and delivered to watches.

use crate::{Key, Object};
use std::sync::Arc;

/// A put or delete of a key at a revision.
#[derive(Debug, Clone, PartialEq)]
pub struct Change {
    pub revision: u64,
    /// The object after the change. For a deletion, the deleted object with this revision.
    pub object: Arc<Object>,
    /// The object before the change.
    pub previous: Option<Arc<Object>>,
    /// Whether the change is a deletion.
    pub deleted: bool,
}

impl Change {
    pub fn key(&self) -> &Key {
        &self.object.key
    }
}
