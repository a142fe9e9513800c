//! Computes the field set of an apply configuration (upstream's `ToFieldSet`).

use super::fields::{FieldSet, leaf};
use super::schema_node::{Granularity, SchemaNode};
use super::scope::Scope;
use serde_json::{Map, Value};

/// Returns the paths in `config` that are in `scope`.
pub(super) fn config_fields(scope: Scope<'_>, config: &Value) -> FieldSet {
    let fields = |node: SchemaNode<'_>, map: &Map<String, Value>, owns: &dyn Fn(&str) -> bool| {
        let mut out = FieldSet::default();
        for (name, value) in map.iter().filter(|(name, _)| owns(name)) {
            if let Some(children) = field_subtree(node, name, value) {
                out.insert(format!("f:{name}"), children);
            }
        }
        out
    };

    let Some(map) = config.as_object() else {
        return FieldSet::default();
    };

    let mut out = fields(scope.root, map, &|name| name != "metadata" && scope.owns(name));
    if let (Some(node), Some(Value::Object(map))) = (scope.root.field("metadata"), map.get("metadata"))
        && let Some(metadata) = fields(node, map, &|name| scope.owns_metadata(name)).into_children()
    {
        out.insert("f:metadata".to_owned(), metadata);
    }

    out
}

/// Returns the paths at and below a field of `parent`. A declared struct field is not itself a member while it has
/// children; map entries are.
fn field_subtree(parent: SchemaNode<'_>, name: &str, value: &Value) -> Option<Value> {
    match children_of(parent.field(name)?, value) {
        None => Some(leaf()),
        Some(children) if parent.declares(name) => children.into_children(),
        Some(children) => Some(children.into_member()),
    }
}

/// Returns the paths below `node`. `None` if its value is a leaf: atomic, or an empty map.
fn children_of(node: SchemaNode<'_>, value: &Value) -> Option<FieldSet> {
    let mut children = FieldSet::default();
    match (node.granularity(value), value) {
        (Granularity::Fields, Value::Object(map)) if !map.is_empty() => {
            for (name, value) in map {
                if let Some(child) = field_subtree(node, name, value) {
                    children.insert(format!("f:{name}"), child);
                }
            }
        }
        (Granularity::Items(keys), Value::Array(items)) => {
            for item in items {
                let child = children_of(node.item(), item).map_or_else(leaf, FieldSet::into_member);
                children.insert(keys.path_element(item), child);
            }
        }
        _ => return None,
    }

    Some(children)
}
