//! What the items of a list were before a change. Only items that have keys can be told.

use super::Structural;
use crate::schema::ListKind;
use serde_json::Value;
use std::collections::HashMap;

/// The items of a list as it was, by their keys.
pub(super) struct Earlier<'a> {
    keys: &'a [String],
    items: HashMap<Vec<Option<&'a Value>>, &'a Value>,
}

impl<'a> Earlier<'a> {
    /// `schema` is that of the list.
    pub(super) fn of(schema: &'a Structural, old: Option<&'a Value>) -> Self {
        let old = old.and_then(Value::as_array).filter(|_| matches!(schema.list, ListKind::Map(_)));
        let items = old.into_iter().flatten().map(|item| (key(&schema.keys, item), item)).collect();
        Self { keys: &schema.keys, items }
    }

    /// What this item was.
    pub(super) fn item(&self, item: &'a Value) -> Option<&'a Value> {
        if self.items.is_empty() { None } else { self.items.get(&key(self.keys, item)).copied() }
    }
}

fn key<'a>(fields: &[String], item: &'a Value) -> Vec<Option<&'a Value>> {
    fields.iter().map(|field| item.get(field)).collect()
}
