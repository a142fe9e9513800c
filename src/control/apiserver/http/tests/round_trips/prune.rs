//! Makes a generated object valid by removing what the server rejects.

use raftsman_apimachinery::value::At;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::Value;
use std::collections::BTreeSet;

/// Removes the fields that an error names, but nothing of `base`, the valid object that `object` was generated from.
pub(super) fn prune(random: &mut StdRng, object: &mut Value, base: &Value, error: &Value) {
    let causes = error.list("details.causes").iter();
    let pointers: BTreeSet<String> = causes.map(|cause| nearest_pointer(object, cause.text("field"))).collect();

    // In reverse, so that a removal does not move the list items that other pointers name.
    let (of_base, generated): (Vec<_>, Vec<_>) = pointers.iter().rev().partition(|path| base.pointer(path).is_some());
    if !generated.is_empty() {
        generated.into_iter().for_each(|pointer| remove(object, pointer));
        return;
    }

    // The error does not say which generated field is wrong. It may be one beside the field that it names.
    let mut pointer = of_base.first().map_or("", |pointer| pointer.as_str());
    while !pointer.is_empty() && object.pointer(pointer) == base.pointer(pointer) {
        pointer = pointer.rsplit_once('/').unwrap().0;
    }
    thin_out(random, object.pointer_mut(pointer).unwrap(), base.pointer(pointer).unwrap());
}

/// The JSON pointer of a field such as `a.b[0].c`, or of its nearest parent that exists.
fn nearest_pointer(object: &Value, field: &str) -> String {
    let mut pointer = String::new();
    for segment in field.split(['.', '[', ']']).filter(|segment| !segment.is_empty()) {
        let longer = format!("{pointer}/{segment}");
        if object.pointer(&longer).is_none() {
            break;
        }
        pointer = longer;
    }
    pointer
}

pub(super) fn remove(object: &mut Value, pointer: &str) {
    let (parent, last) = pointer.rsplit_once('/').unwrap();
    match object.pointer_mut(parent) {
        Some(Value::Object(fields)) => {
            fields.remove(last);
        }
        Some(Value::Array(items)) => {
            items.remove(last.parse().unwrap());
        }
        _ => {}
    }
}

/// Removes a random part of the fields that `base` lacks.
fn thin_out(random: &mut StdRng, value: &mut Value, base: &Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| base.get(name).is_some() || random.random_bool(0.7));
            for (name, field) in fields.iter_mut() {
                if let Some(base) = base.get(name) {
                    thin_out(random, field, base);
                }
            }
        }
        Value::Array(items) => {
            let pairs = items.iter_mut().zip(base.as_array().into_iter().flatten());
            pairs.for_each(|(item, base)| thin_out(random, item, base));
        }
        _ => {}
    }
}
