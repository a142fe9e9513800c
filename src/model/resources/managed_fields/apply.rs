//! Server-side apply: merges a manager's configuration into the live object.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/structuredmerge.go`
//! - `staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/conflict.go`

use super::compare::{compare, compare_with_empty};
use super::config_fields::config_fields;
use super::entry::{Entry, Operation, stored_entries, take_managed_fields, write_entries};
use super::merge::merge;
use super::reconcile::reconcile_with_schema;
use super::scope::Scope;
use super::versions::{BuiltInVersions, Changes, Converter, Versions};
use super::{FieldSet, last_applied};
use crate::kind::Strategy;
use serde_json::Value;

/// The manager that is given the fields of an object that had no managedFields.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// Fields that another manager owns with a different value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    pub manager: String,
    pub operation: Operation,
    /// Empty for the main resource.
    pub subresource: String,
    /// The API version that the owner wrote.
    pub api_version: String,
    /// Paths such as `.spec.replicas`.
    pub fields: Vec<String>,
}

#[derive(Debug, Clone, Copy)]
pub struct ApplyOptions<'a> {
    pub manager: &'a str,
    /// Empty for the main resource.
    pub subresource: &'a str,
    /// Take ownership of conflicting fields.
    pub force: bool,
    /// RFC 3339 with second precision.
    pub now: &'a str,
}

/// Applies `config` to `live` (`None` creates the object) and records ownership. `config` must not be decoded first,
/// because decoding drops `false` and `""`, which claim a field. The result therefore still needs decoding.
///
/// # Errors
///
/// Returns the conflicts, unless `force` is set.
pub fn apply(
    kind: &dyn Strategy,
    live: Option<&Value>,
    config: &Value,
    options: &ApplyOptions<'_>,
) -> Result<Value, Vec<Conflict>> {
    let Ok(applied) = apply_with(&BuiltInVersions, kind, live, config, options);
    applied
}

/// Like [`apply`], for a kind that may have a conversion webhook.
///
/// # Errors
///
/// The outer error is that of a conversion.
pub fn apply_with<V: Versions>(
    versions: &V,
    kind: &dyn Strategy,
    live: Option<&Value>,
    config: &Value,
    options: &ApplyOptions<'_>,
) -> Result<Result<Value, Vec<Conflict>>, V::Error> {
    let converter = Converter { versions, requested: kind, subresource: options.subresource };
    let scope = Scope::new(kind, options.subresource);
    let fields = config_fields(scope, config);
    let entry = |fields, time: &str| Entry {
        manager: options.manager.to_owned(),
        operation: Operation::Apply,
        subresource: options.subresource.to_owned(),
        api_version: kind.info().api_version(),
        time: time.to_owned(),
        fields,
    };

    let Some(live) = live else {
        let mut object = config.clone();
        write_entries(&mut object, vec![entry(fields, options.now)]);
        return Ok(Ok(object));
    };

    let mut entries = stored_entries(live);
    reconcile_with_schema(kind, &mut entries);
    if entries.is_empty() {
        let existing_fields = compare_with_empty(scope, live).set;
        entries.push(Entry {
            manager: BEFORE_FIRST_APPLY.to_owned(),
            operation: Operation::Update,
            ..entry(existing_fields, options.now)
        });
    }

    let is_own_entry = |entry: &Entry| entry.is(options.manager, Operation::Apply, options.subresource);
    let last = entries.iter().position(is_own_entry).map(|at| entries.remove(at));

    let mut merged = live.clone();
    take_managed_fields(&mut merged);
    merge(scope.root, &mut merged, config);
    let mut own_entry = entry(fields, options.now);
    if let Some(last) = &last {
        let owners: Vec<&Entry> = entries.iter().chain([&own_entry]).collect();
        merged = converter.prune(merged, last, &owners)?;
    }

    converter.drop_removed_versions(&mut entries);
    let changes = converter.changes(&entries, live, &merged, compare(scope, live, &merged))?;
    let conflicts = if options.force { Vec::new() } else { conflicts(kind, live, &entries, &changes, options) };
    if !conflicts.is_empty() {
        return Ok(Err(conflicts));
    }

    for entry in &mut entries {
        let change = changes.in_version(&entry.api_version);
        entry.fields.subtract(&change.set);
        entry.fields.subtract(&change.removed);
    }

    // A no-op apply keeps the timestamp of the manager's last change.
    let is_unchanged = changes.requested.set.is_empty() && changes.requested.removed.is_empty();
    if let Some(last) = last.filter(|_| is_unchanged) {
        own_entry.time = last.time;
    }
    entries.push(own_entry);
    write_entries(&mut merged, entries);

    if options.manager == last_applied::KUBECTL_MANAGER && options.subresource.is_empty() {
        last_applied::update_annotation(&mut merged, config);
    }

    Ok(Ok(merged))
}

fn conflicts(
    kind: &dyn Strategy,
    live: &Value,
    entries: &[Entry],
    changes: &Changes,
    options: &ApplyOptions<'_>,
) -> Vec<Conflict> {
    let mut conflicting: Vec<(&Entry, FieldSet)> = entries
        .iter()
        .map(|entry| (entry, entry.fields.intersection(&changes.in_version(&entry.api_version).set)))
        .filter(|(_, conflicting)| !conflicting.is_empty())
        .collect();

    if !conflicting.is_empty() && options.manager == last_applied::KUBECTL_MANAGER && options.subresource.is_empty() {
        // Fields from client-side apply belong to kubectl, whichever manager name recorded them.
        let client_side_fields = last_applied::unchanged_fields(kind, live);
        conflicting.iter_mut().for_each(|(_, conflicting)| conflicting.subtract(&client_side_fields));
        conflicting.retain(|(_, conflicting)| !conflicting.is_empty());
    }

    conflicting.sort_by(|(a, _), (b, _)| (&a.manager, a.operation).cmp(&(&b.manager, b.operation)));
    let conflict = |(entry, conflicting): (&Entry, FieldSet)| Conflict {
        manager: entry.manager.clone(),
        operation: entry.operation,
        subresource: entry.subresource.clone(),
        api_version: entry.api_version.clone(),
        fields: conflicting.paths(),
    };
    conflicting.into_iter().map(conflict).collect()
}
