//! Computes the field paths that a write changed.
//!
//! Upstream compares the JSON of Go structs, which has some keys even when they are unset. Here an object that lacks such a key
//! counts as having its zero value.

use super::fields::{FieldSet, leaf};
use super::schema_node::{Granularity, Items, ListKeys, SchemaNode};
use super::scope::Scope;
use crate::unset_fields::zero_value;
use serde_json::{Map, Value};

/// The difference between two objects.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Change {
    /// Paths that were added or modified.
    pub set: FieldSet,
    pub removed: FieldSet,
}

impl Change {
    fn extend(&mut self, step: impl Fn() -> String, Nodes { set, removed }: Nodes) {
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
#[derive(Default)]
struct Nodes {
    set: Option<Value>,
    removed: Option<Value>,
}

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

            let nodes = Nodes { set: children.set.into_children(), removed: children.removed.into_children() };
            out.extend(|| field_element("metadata"), nodes);
        } else if scope.owns(name) {
            out.extend(|| field_element(name), compare_values(node, old, new));
        }
    });

    out
}

/// The fields of an object that is being created.
pub(super) fn compare_with_empty(scope: Scope<'_>, new: &Value) -> Change {
    compare(scope, &Value::Object(Map::new()), new)
}

fn for_each_field<'a>(
    node: SchemaNode<'a>,
    old: &Value,
    new: &Value,
    mut visit: impl FnMut(&str, SchemaNode<'a>, Option<&Value>, Option<&Value>),
) {
    let old = old.as_object();
    let new = new.as_object();
    let mut visit_declared = |name: &str, old: Option<&Value>, new: Option<&Value>| {
        if let Some(child) = node.field(name) {
            visit(name, child, old, new);
        }
    };

    for (name, value) in new.into_iter().flatten() {
        let old_value = old.and_then(|old| old.get(name).or_else(|| node.unset_value(name)));
        visit_declared(name, old_value, Some(value));
    }
    for (name, value) in old.into_iter().flatten() {
        if !new.is_some_and(|new| new.contains_key(name)) {
            visit_declared(name, Some(value), new.and_then(|_| node.unset_value(name)));
        }
    }

    // A struct that is added or removed takes its unset fields with it.
    let Some(present) = old.xor(new) else { return };
    for field in node.always_written_fields().filter(|field| !present.contains_key(field.name)) {
        let zero = zero_value(field);
        visit_declared(field.name, old.map(|_| zero), new.map(|_| zero));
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
        return Nodes::default();
    }
    if let (Some(old), Some(new)) = (old, new)
        && is_granular_map(node, old) != is_granular_map(node, new)
    {
        return compare_retyped(node, old, new);
    }

    let mut children = Change::default();
    match node.granularity(new.or(old).unwrap_or(&Value::Null)) {
        Granularity::Fields if has_fields(node, old) || has_fields(node, new) => {
            for_each_field(node, old.unwrap_or(&Value::Null), new.unwrap_or(&Value::Null), |name, node, old, new| {
                children.extend(|| field_element(name), compare_values(node, old, new));
            });
        }
        Granularity::Items(keys) if !is_null_or_empty(old) || !is_null_or_empty(new) => {
            compare_items(node.item(), keys, list(old), list(new), &mut children);
        }
        _ => {
            return match (old, new) {
                (Some(old), Some(new)) => Nodes { set: (old != new).then(leaf), removed: None },
                (old, new) => Nodes { set: new.map(|_| leaf()), removed: old.map(|_| leaf()) },
            };
        }
    }

    Nodes { set: children.set.into_node(old.is_none()), removed: children.removed.into_node(new.is_none()) }
}

fn has_fields(node: SchemaNode<'_>, value: Option<&Value>) -> bool {
    !is_null_or_empty(value) || value.is_some_and(Value::is_object) && node.always_written_fields().next().is_some()
}

fn is_granular_map(node: SchemaNode<'_>, value: &Value) -> bool {
    matches!(node.granularity(value), Granularity::Fields)
}

/// An untyped value changes between a map and an atomic value: the value itself changes, and so does each field of the map.
fn compare_retyped(node: SchemaNode<'_>, old: &Value, new: &Value) -> Nodes {
    let mut children = Change::default();
    for_each_field(node, old, new, |name, node, old, new| {
        children.extend(|| field_element(name), compare_values(node, old, new));
    });

    Nodes { set: Some(children.set.into_member()), removed: children.removed.into_children() }
}

fn list(value: Option<&Value>) -> &[Value] {
    value.and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn compare_items(node: SchemaNode<'_>, keys: ListKeys<'_>, old: &[Value], new: &[Value], out: &mut Change) {
    let old_items = Items::new(keys, old);
    let mut old_groups = old_items.groups();

    for new_group in Items::new(keys, new).groups() {
        let Some(item) = new_group.first() else { continue };
        let old_group =
            old_items.find(item).and_then(|at| old_groups.get_mut(at)).map(std::mem::take).unwrap_or_default();
        out.extend(|| keys.path_element(item), compare_groups(node, &old_group, &new_group));
    }

    for removed_group in old_groups {
        let Some(item) = removed_group.first() else { continue };
        out.extend(|| keys.path_element(item), compare_groups(node, &removed_group, &[]));
    }
}

/// Compares the items that have one key. Several such items count as a single atomic value.
fn compare_groups(node: SchemaNode<'_>, old: &[&Value], new: &[&Value]) -> Nodes {
    let old_item = old.first().copied();
    let new_item = new.first().copied();

    match (old.len(), new.len()) {
        (2.., 2..) => Nodes { set: (old != new).then(leaf), removed: None },
        (2.., _) => Nodes { set: compare_values(node, None, new_item).set, removed: Some(leaf()) },
        (_, 2..) => Nodes { set: Some(leaf()), removed: compare_values(node, old_item, None).removed },
        _ => compare_values(node, old_item, new_item),
    }
}
