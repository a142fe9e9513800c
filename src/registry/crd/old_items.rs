//! Correlates list items with their previous values in an update. Only items of `map` lists can be correlated.

use super::Structural;
use raftsman_apimachinery::schema::ListKind;
use serde_json::Value;
use std::collections::HashMap;

/// The items of the old list, by key.
pub(super) struct OldItems<'a> {
    keys: &'a [String],
    items: HashMap<Vec<Option<&'a Value>>, &'a Value>,
}

impl<'a> OldItems<'a> {
    /// `schema` is the list's schema.
    pub(super) fn new(schema: &'a Structural, old: Option<&'a Value>) -> Self {
        let old = old.and_then(Value::as_array).filter(|_| matches!(schema.list, ListKind::Map(_)));
        let items = old.into_iter().flatten().map(|item| (key(&schema.keys, item), item)).collect();
        Self { keys: &schema.keys, items }
    }

    /// The previous value of this item.
    pub(super) fn find(&self, item: &'a Value) -> Option<&'a Value> {
        if self.items.is_empty() { None } else { self.items.get(&key(self.keys, item)).copied() }
    }
}

fn key<'a>(fields: &[String], item: &'a Value) -> Vec<Option<&'a Value>> {
    fields.iter().map(|field| item.get(field)).collect()
}
