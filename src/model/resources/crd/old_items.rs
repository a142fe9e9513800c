//! Correlates list items with their previous values in an update. Only items of `map` lists can be correlated.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel/maplist.go`.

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

/// Whether a value equals its previous value, apart from the order of `map` lists.
pub(super) fn is_unchanged(schema: &Structural, value: &Value, old: Option<&Value>) -> bool {
    match (value, old, &schema.items) {
        (Value::Object(fields), Some(Value::Object(old_fields)), _) if fields.len() == old_fields.len() => {
            fields.iter().all(|(name, field)| match schema.fields.get(name).or(schema.entries.as_deref()) {
                Some(field_schema) => is_unchanged(field_schema, field, old_fields.get(name)),
                None => old_fields.get(name) == Some(field),
            })
        }
        (Value::Array(items), Some(Value::Array(old_list)), Some(item_schema))
            if !schema.keys.is_empty() && items.len() == old_list.len() =>
        {
            let mut pairs = items.iter().zip(old_list);
            if pairs.clone().all(|(item, old_item)| key(&schema.keys, item) == key(&schema.keys, old_item)) {
                return pairs.all(|(item, old_item)| is_unchanged(item_schema, item, Some(old_item)));
            }

            // Each old item is used once, so that a new duplicate counts as a change.
            let mut unmatched = OldItems::new(schema, old).items;
            items.iter().all(|item| is_unchanged(item_schema, item, unmatched.remove(&key(&schema.keys, item))))
        }
        _ => old == Some(value),
    }
}

fn key<'a>(fields: &[String], item: &'a Value) -> Vec<Option<&'a Value>> {
    fields.iter().map(|field| item.get(field)).collect()
}
