//! Adapts field sets to a changed CRD: a manager that owned part of a value that is now atomic owns all of it.

use super::entry::Entry;
use super::schema_node::{Granularity, SchemaNode};
use super::versions::paths_may_differ;
use crate::kind::{Schema, Strategy};
use serde_json::{Map, Value};

pub(super) fn reconcile_with_schema(kind: &dyn Strategy, entries: &mut [Entry]) {
    let Schema::Custom(schema) = kind.schema() else { return };

    for entry in entries {
        if !paths_may_differ(kind, entry) {
            collapse_atomic(SchemaNode::Custom(schema), entry.fields.elements_mut());
        }
    }
}

fn collapse_atomic(node: SchemaNode<'_>, elements: &mut Map<String, Value>) {
    for (element, subtree) in elements {
        let child_node = match element.strip_prefix("f:") {
            Some(name) => node.field(name),
            None => Some(node.item()),
        };
        let (Some(child_node), Value::Object(children)) = (child_node, subtree) else { continue };

        match child_node.granularity(&Value::Null) {
            Granularity::Atomic => children.clear(),
            Granularity::Fields | Granularity::Items(_) => collapse_atomic(child_node, children),
        }
    }
}
