//! Merges an apply configuration into the live object.

use super::compare::is_null_or_empty;
use super::schema_node::{Granularity, Items, ListKeys, SchemaNode};
use serde_json::Value;

/// Merges `config` into `live`. Granular values are merged recursively; atomic values are replaced.
pub(super) fn merge(node: SchemaNode<'_>, live: &mut Value, config: &Value) {
    match (node.granularity(config), config) {
        (Granularity::Fields, Value::Null) if live.as_object().is_some_and(|map| !map.is_empty()) => {}
        (Granularity::Items(_), Value::Null) if !is_null_or_empty(Some(live)) => {}
        (Granularity::Fields, Value::Object(changes)) => {
            let Value::Object(map) = live else {
                *live = config.clone();
                return;
            };

            for (name, change) in changes {
                match (map.get_mut(name), node.field(name)) {
                    (Some(live), Some(node)) => merge(node, live, change),
                    _ => {
                        map.insert(name.clone(), change.clone());
                    }
                }
            }
        }
        (Granularity::Items(keys), Value::Array(changes)) => {
            let items = if let Value::Array(items) = live { std::mem::take(items) } else { Vec::new() };
            *live = Value::Array(merge_items(node.item(), keys, items, changes));
        }
        _ => *live = config.clone(),
    }
}

/// Merges two lists. Items of the configuration keep its order; live-only items stay between the shared ones.
fn merge_items(node: SchemaNode<'_>, keys: ListKeys<'_>, live: Vec<Value>, config: &[Value]) -> Vec<Value> {
    let changes = Items::new(keys, config);
    let positions: Vec<Option<usize>> = live.iter().map(|item| changes.find(item)).collect();

    // The live counterpart of each configuration item, and the live-only items.
    let mut shared: Vec<Option<Value>> = vec![None; config.len()];
    let mut live_only = Vec::with_capacity(live.len());
    for (item, position) in live.into_iter().zip(&positions) {
        match position.and_then(|position| shared.get_mut(position)) {
            // A duplicate key is ambiguous, so the configuration's item replaces both.
            Some(slot) => *slot = Some(if slot.is_some() { Value::Null } else { item }),
            None => live_only.push(item),
        }
    }

    let order = interleave(&positions, &shared);
    let mut live_only = live_only.into_iter();
    let mut config = shared.into_iter().zip(config);

    let next = |from: &Side| match from {
        Side::Live => live_only.next(),
        Side::Config => config.next().map(|(live, change)| match live {
            Some(mut live) => {
                merge(node, &mut live, change);
                live
            }
            None => change.clone(),
        }),
    };

    order.iter().filter_map(next).collect()
}

/// The list that supplies the next item. Each list keeps its own order.
enum Side {
    Live,
    Config,
}

/// Computes the merge order. `positions` holds each live item's index in the configuration; `shared` holds each
/// configuration item's live counterpart.
fn interleave(positions: &[Option<usize>], shared: &[Option<Value>]) -> Vec<Side> {
    let count = shared.len();
    let mut shared_indices = (0..count).filter(|item| shared.get(*item).is_some_and(Option::is_some)).peekable();

    let mut out = Vec::with_capacity(positions.len() + count);
    let mut live = 0;
    let mut config = 0;

    while live < positions.len() || config < count {
        let current = positions.get(live).copied();
        match current {
            Some(Some(item)) if config < count && item == config => {
                out.push(Side::Config);
                shared_indices.next();
                live += 1;
                config += 1;
                continue;
            }
            // A shared item, but another shared item precedes it in the configuration.
            Some(Some(item)) if config < count && shared_indices.peek().is_some_and(|next| *next != item) => {
                live += 1;
                continue;
            }
            Some(None) => {
                out.push(Side::Live);
                live += 1;
                continue;
            }
            // Already emitted.
            Some(Some(item)) if item < config => live += 1,
            _ => {}
        }

        if config < count {
            out.push(Side::Config);
            shared_indices.next_if_eq(&config);
            config += 1;
        }
    }

    out
}
