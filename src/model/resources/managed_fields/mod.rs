//! Field management (`metadata.managedFields`, FieldsV1), compatible with `sigs.k8s.io/structured-merge-diff`.
//!
//! An [`update`] takes ownership of the fields it changes. An [`apply`] owns the fields in its configuration, and
//! conflicts if it would change fields of other managers.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/fieldmanager.go`.

mod apply;
mod cap;
mod compare;
mod config_fields;
mod entry;
mod fields;
mod last_applied;
mod merge;
mod prune;
mod reconcile;
mod scale;
mod schema_node;
mod scope;
mod validate;
mod versions;

pub use apply::{ApplyOptions, Conflict, apply, apply_with};
pub use cap::MAX_UPDATE_MANAGERS;
pub use entry::Operation;
pub use fields::FieldSet;
pub use validate::validate_config;
pub use versions::Versions;

use crate::kind::{Strategy, Subresource};
use cap::cap_managers;
use compare::{compare, compare_with_empty};
use entry::{Entry, parse_entries, stored_entries, take_managed_fields, write_entries};
use raftsman_apimachinery::value::At;
use scope::Scope;
use serde_json::Value;
use versions::{BuiltInVersions, Converter};

/// Records that `manager` changed `old` (`None` on creation) into `object` by a create, update or patch. `subresource`
/// is empty for the main resource; `now` is RFC 3339 with second precision. An unchanged object keeps its entries.
///
/// A client may set the entries of the main resource: they are used if they parse, otherwise the stored entries are
/// kept. A single empty entry resets field tracking until the next apply.
pub fn update(
    kind: &dyn Strategy,
    object: &mut Value,
    old: Option<&Value>,
    manager: &str,
    subresource: &str,
    now: &str,
) {
    let Ok(()) = update_with(&BuiltInVersions, kind, object, old, manager, subresource, now);
}

/// Like [`update`], for a kind that may have a conversion webhook.
///
/// # Errors
///
/// That of a conversion. The object is then left without entries.
pub fn update_with<V: Versions>(
    versions: &V,
    kind: &dyn Strategy,
    object: &mut Value,
    old: Option<&Value>,
    manager: &str,
    subresource: &str,
    now: &str,
) -> Result<(), V::Error> {
    let sent = take_managed_fields(object);
    let mut entries = match (old, sent) {
        (None, _) => Vec::new(),
        (Some(_), Some(sent)) if subresource.is_empty() && is_reset(&sent) => return Ok(()),
        (Some(old), Some(sent)) if subresource.is_empty() || sent == *old.at("metadata.managedFields") => {
            parse_entries(sent).filter(|entries| !entries.is_empty()).unwrap_or_else(|| stored_entries(old))
        }
        (Some(old), _) => stored_entries(old),
    };

    // An object without entries is not tracked until the next apply.
    if old.is_some() && entries.is_empty() {
        return Ok(());
    }

    reconcile::reconcile_with_schema(kind, &mut entries);
    let scope = Scope::new(kind, subresource);
    let mut change = match old {
        Some(old) => compare(scope, old, object),
        None => compare_with_empty(scope, object),
    };
    if subresource == Subresource::Scale.path() {
        change = scale::recorded_change(kind, object, &entries, change);
    }

    let converter = Converter { versions, requested: kind, subresource };
    converter.drop_removed_versions(&mut entries);
    let changes = converter.changes(&entries, old.unwrap_or(&Value::Null), object, change)?;

    let mut own_entry = None;
    let api_version = kind.info().api_version();
    for entry in &mut entries {
        let change = changes.in_version(&entry.api_version);
        entry.fields.subtract(&change.removed);
        // As upstream, keep one entry per API version, because paths are specific to a version.
        if entry.is(manager, Operation::Update, subresource) && entry.api_version == api_version {
            own_entry = Some(entry);
        } else {
            entry.fields.subtract(&change.set);
        }
    }

    let change = changes.requested;
    if !change.set.is_empty() {
        match own_entry {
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

    cap_managers(&mut entries);
    write_entries(object, entries);

    Ok(())
}

/// Whether the entries are `[{}]`, which resets field tracking.
fn is_reset(sent: &Value) -> bool {
    matches!(sent.as_array().map(Vec::as_slice), Some([Value::Object(entry)]) if entry.is_empty())
}

/// Whether a write is a no-op: the objects differ only in `resourceVersion` and managedFields timestamps.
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
    let field_count =
        |value: &Value| value.as_object().map_or(0, |map| map.len() - usize::from(map.contains_key("resourceVersion")));
    let same_entry = |(new, old): (&Value, &Value)| {
        ["manager", "operation", "subresource", "apiVersion", "fieldsType", "fieldsV1"]
            .iter()
            .all(|field| new.get(field) == old.get(field))
    };

    field_count(new) == field_count(old)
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
mod custom_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod version_tests;
