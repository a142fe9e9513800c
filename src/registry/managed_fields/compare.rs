//! Computes the field paths that a write changed.

use super::fields::{FieldSet, leaf};
use super::schema_node::{Granularity, Items, ListKeys, SchemaNode};
use super::scope::Scope;
use serde_json::Value;

/// The difference between two objects.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Change {
    /// Paths that were added or modified.
    pub set: FieldSet,
    pub removed: FieldSet,
}

impl Change {
    fn extend(&mut self, step: impl Fn() -> String, (set, removed): Nodes) {
        if let Some(set) = set {
            self.set.insert(step(), set);
        }
        if let Some(removed) = removed {
            self.removed.insert(step(), removed);
        }
    }
}

fn field_element(name: &str) -> String {
    ["f:", name].concat()
}

/// The set and removed subtrees at one path.
type Nodes = (Option<Value>, Option<Value>);

/// Compares the fields of two objects that are in `scope`.
pub(super) fn compare(scope: Scope<'_>, old: &Value, new: &Value) -> Change {
    let mut out = Change::default();
    for_each_field(scope.root, old, new, |name, node, old, new| {
        if name == "metadata" {
            let mut children = Change::default();
            for_each_field(node, old.unwrap_or(&Value::Null), new.unwrap_or(&Value::Null), |name, node, old, new| {
                if scope.owns_metadata(name) {
                    children.extend(|| field_element(name), compare_values(node, old, new));
                }
            });
            out.extend(
                || field_element("metadata"),
                (children.set.into_node(false), children.removed.into_node(false)),
            );
        } else if scope.owns(name) {
            out.extend(|| field_element(name), compare_values(node, old, new));
        }
    });
    out
}

fn for_each_field<'a>(
    node: SchemaNode<'a>,
    old: &Value,
    new: &Value,
    mut visit: impl FnMut(&str, SchemaNode<'a>, Option<&Value>, Option<&Value>),
) {
    let (old, new) = (old.as_object(), new.as_object());
    for (name, value) in new.into_iter().flatten() {
        if let Some(node) = node.field(name) {
            visit(name, node, old.and_then(|old| old.get(name)), Some(value));
        }
    }
    for (name, value) in old.into_iter().flatten() {
        if !new.is_some_and(|new| new.contains_key(name))
            && let Some(node) = node.field(name)
        {
            visit(name, node, Some(value), None);
        }
    }
}

pub(super) fn is_null_or_empty(value: Option<&Value>) -> bool {
    match value {
        None | Some(Value::Null) => true,
        Some(Value::Object(map)) => map.is_empty(),
        Some(Value::Array(items)) => items.is_empty(),
        Some(_) => false,
    }
}

fn compare_values(node: SchemaNode<'_>, old: Option<&Value>, new: Option<&Value>) -> Nodes {
    if old.is_some() && old == new {
        return (None, None);
    }
    let mut children = Change::default();
    match node.granularity(new.or(old).unwrap_or(&Value::Null)) {
        Granularity::Fields if !is_null_or_empty(old) || !is_null_or_empty(new) => {
            for_each_field(node, old.unwrap_or(&Value::Null), new.unwrap_or(&Value::Null), |name, node, old, new| {
                children.extend(|| field_element(name), compare_values(node, old, new));
            });
        }
        Granularity::Items(keys) if !is_null_or_empty(old) || !is_null_or_empty(new) => {
            compare_items(node.item(), keys, list(old), list(new), &mut children);
        }
        _ => {
            return match (old, new) {
                (Some(old), Some(new)) => ((old != new).then(leaf), None),
                (old, new) => (new.map(|_| leaf()), old.map(|_| leaf())),
            };
        }
    }
    (children.set.into_node(old.is_none()), children.removed.into_node(new.is_none()))
}

fn list(value: Option<&Value>) -> &[Value] {
    value.and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// For duplicate keys, only the first item is compared.
fn compare_items(node: SchemaNode<'_>, keys: ListKeys<'_>, old: &[Value], new: &[Value], out: &mut Change) {
    let (before, after) = (Items::new(keys, old), Items::new(keys, new));
    for item in after.unique() {
        let old_item = before.find(item).and_then(|at| old.get(at));
        out.extend(|| keys.path_element(item), compare_values(node, old_item, Some(item)));
    }
    for item in before.unique().filter(|item| after.find(item).is_none()) {
        out.extend(|| keys.path_element(item), compare_values(node, Some(item), None));
    }
}
