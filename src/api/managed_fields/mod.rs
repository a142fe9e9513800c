//! Who owns which field (`metadata.managedFields`, FieldsV1), as `sigs.k8s.io/structured-merge-diff` records it.
//!
//! A write that changes fields owns them from then on ([`update`]). A manager that applies a configuration owns what stands
//! in it, and others that it would change are conflicts ([`apply`]).

mod apply;
mod blank;
mod cap;
mod check;
mod compare;
mod entry;
mod fields;
mod last_applied;
mod merge;
mod place;
mod prune;
mod said;
mod scope;

pub use apply::{Applier, Conflict, apply};
pub use check::check;
pub use entry::Operation;
pub use fields::Fields;

use crate::kind::Strategy;
use crate::value::At;
use blank::blank;
use cap::cap;
use compare::compare;
use entry::{Entry, read, stored, take_out, write};
use scope::Scope;
use serde_json::Value;

/// Records that `manager` turned `old` (nothing, at creation) into `object` by a create, update or patch. `subresource`
/// is empty for the main resource; `now` is RFC 3339 with seconds. An object that differs in nothing keeps its entries.
///
/// A client may change the entries of the main resource: what it sends counts if it can be read, and nothing leaves them as
/// they are. An empty entry ends the account: it begins again with the next apply.
pub fn update(
    kind: &dyn Strategy,
    object: &mut Value,
    old: Option<&Value>,
    manager: &str,
    subresource: &str,
    now: &str,
) {
    let sent = take_out(object);
    let mut entries = match (old, sent) {
        (None, _) => Vec::new(),
        (Some(_), Some(sent)) if subresource.is_empty() && is_end(&sent) => return,
        (Some(old), Some(sent)) if subresource.is_empty() || sent == *old.at("metadata.managedFields") => {
            read(sent).filter(|entries| !entries.is_empty()).unwrap_or_else(|| stored(old))
        }
        (Some(old), _) => stored(old),
    };
    if old.is_some() && entries.is_empty() {
        return;
    }
    let change = compare(Scope::new(kind, subresource), old.unwrap_or_else(|| blank(kind.info().kind)), object);
    let (mut mine, api_version) = (None, kind.info().api_version());
    for entry in &mut entries {
        entry.fields.subtract(&change.gone);
        // As upstream, one entry for each version: an entry's paths are those of its version.
        if entry.is(manager, Operation::Update, subresource) && entry.api_version == api_version {
            mine = Some(entry);
        } else {
            entry.fields.subtract(&change.set);
        }
    }
    if !change.set.is_empty() {
        match mine {
            Some(entry) => {
                entry.fields.add(change.set);
                entry.time = now.to_owned();
            }
            None => entries.push(Entry {
                manager: manager.to_owned(),
                operation: Operation::Update,
                subresource: subresource.to_owned(),
                api_version,
                time: now.to_owned(),
                fields: change.set,
            }),
        }
    }
    cap(&mut entries);
    write(object, entries);
}

/// One entry with nothing in it.
fn is_end(sent: &Value) -> bool {
    matches!(sent.as_array().map(Vec::as_slice), Some([Value::Object(entry)]) if entry.is_empty())
}

/// Two objects are the same but for their revision and the times of their entries: nothing was written.
pub fn is_unchanged(new: &Value, old: &Value) -> bool {
    let (Some(new), Some(old)) = (new.as_object(), old.as_object()) else {
        return new == old;
    };
    new.len() == old.len()
        && new.iter().all(|(field, value)| match old.get(field) {
            Some(old) if field == "metadata" => same_metadata(value, old),
            old => old == Some(value),
        })
}

fn same_metadata(new: &Value, old: &Value) -> bool {
    let fields =
        |value: &Value| value.as_object().map_or(0, |map| map.len() - usize::from(map.contains_key("resourceVersion")));
    let same_entry = |(new, old): (&Value, &Value)| {
        ["manager", "operation", "subresource", "apiVersion", "fieldsType", "fieldsV1"]
            .iter()
            .all(|field| new.get(field) == old.get(field))
    };
    fields(new) == fields(old)
        && new.as_object().into_iter().flatten().filter(|(field, _)| *field != "resourceVersion").all(
            |(field, value)| match (value, old.get(field)) {
                (Value::Array(new), Some(Value::Array(old))) if field == "managedFields" => {
                    new.len() == old.len() && new.iter().zip(old).all(same_entry)
                }
                (value, old) => old == Some(value),
            },
        )
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
