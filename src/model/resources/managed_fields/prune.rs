//! Prunes fields that a manager no longer applies, unless another manager owns them.

use super::compare::is_null_or_empty;
use super::fields::Subtree;
use super::schema_node::{Granularity, ListKeys, SchemaNode};
use serde_json::Value;

/// How to treat a map or list in which no manager owns anything any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unowned {
    /// Remove it with all its content.
    Remove,
    /// Remove only the fields of `last`: the rest may be owned under the paths of another API version.
    KeepContent,
}

/// Removes from `value` the fields that are in `last` (the manager's previous fields) but not in `owned` (all managers'
/// fields after the apply). A map that loses its last entry stays, empty, if it still has an owner; a list does not.
///
/// A list item is removed entirely even if other managers own fields in it, because they do not own the item itself.
pub(super) fn prune(
    node: SchemaNode<'_>,
    value: &mut Value,
    last: Subtree<'_>,
    owned: Option<Subtree<'_>>,
    unowned: Unowned,
) {
    if is_null_or_empty(Some(&*value)) {
        return;
    }

    match (node.granularity(value), &mut *value) {
        (Granularity::Fields, Value::Object(map)) => {
            for (element, last) in last.children() {
                let owned = owned.and_then(|owned| owned.child(element));
                let Some(name) = element.strip_prefix("f:") else { continue };
                let Some(child) = map.get_mut(name) else { continue };

                let mut remove = is_abandoned(node, name, child, last, owned);
                if let Some(child_node) = node.field(name) {
                    let is_atomic = matches!(child_node.granularity(child), Granularity::Atomic);
                    if !remove || unowned == Unowned::KeepContent && !is_atomic {
                        prune(child_node, child, last, owned, unowned);
                        remove &= is_null_or_empty(Some(&*child));
                    }
                }

                if remove {
                    map.remove(name);
                }
            }
        }
        (Granularity::Items(keys), Value::Array(items)) => {
            items.retain_mut(|item| retain_item(node.item(), keys, item, last, owned, unowned));
        }
        _ => {}
    }
}

/// Whether upstream's field set of a declared value has any path. An empty associative list has none.
fn has_paths(node: SchemaNode<'_>, value: &Value) -> bool {
    match (node.granularity(value), value) {
        (Granularity::Items(_), Value::Array(items)) => !items.is_empty(),
        (Granularity::Fields, Value::Object(map)) if !map.is_empty() => map.iter().any(|(name, child)| {
            !node.declares(name) || node.field(name).is_none_or(|child_node| has_paths(child_node, child))
        }),
        _ => true,
    }
}

/// Like [`has_paths`], once all that no manager owns is removed from the value.
fn keeps_paths(node: SchemaNode<'_>, value: &Value, owned: Subtree<'_>) -> bool {
    match (node.granularity(value), value) {
        (Granularity::Items(keys), Value::Array(items)) => {
            items.iter().any(|item| owned.child(&keys.path_element(item)).is_some_and(Subtree::is_member))
        }
        (Granularity::Fields, Value::Object(map)) => {
            let mut becomes_empty = true;
            for (name, child) in map {
                let Some(child_node) = node.field(name) else { continue };
                let is_declared = node.declares(name);

                match owned.child(&format!("f:{name}")) {
                    Some(child_owned) if !is_declared || keeps_paths(child_node, child, child_owned) => return true,
                    Some(_) => becomes_empty = false,
                    None => becomes_empty &= !is_declared || has_paths(child_node, child),
                }
            }

            becomes_empty
        }
        _ => true,
    }
}

/// Whether a field of `parent` that the manager applied before is removed with its content.
fn is_abandoned(
    parent: SchemaNode<'_>,
    name: &str,
    value: &Value,
    last: Subtree<'_>,
    owned: Option<Subtree<'_>>,
) -> bool {
    match parent.field(name) {
        Some(node) if parent.declares(name) => {
            has_paths(node, value) && !owned.is_some_and(|owned| keeps_paths(node, value, owned))
        }
        // Of an undeclared field beside declared ones, a stored entry may list only the content.
        _ if parent.is_struct() => owned.is_none(),
        _ => last.is_member() && !owned.is_some_and(Subtree::is_member),
    }
}

fn retain_item(
    node: SchemaNode<'_>,
    keys: ListKeys<'_>,
    item: &mut Value,
    last: Subtree<'_>,
    owned: Option<Subtree<'_>>,
    unowned: Unowned,
) -> bool {
    let element = keys.path_element(item);
    let Some(last) = last.child(&element) else {
        return true;
    };

    let owned = owned.and_then(|owned| owned.child(&element));
    if last.is_member() && !owned.is_some_and(Subtree::is_member) {
        return false;
    }

    prune(node, item, last, owned, unowned);
    true
}
