//! Server-side apply: merges a manager's configuration into the live object.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/structuredmerge.go`
//! - `staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/conflict.go`

use super::compare::{compare, compare_with_empty};
use super::config_fields::config_fields;
use super::entry::{Entry, Operation, stored_entries, take_managed_fields, write_entries};
use super::merge::merge;
use super::prune::{Unowned, prune};
use super::reconcile::reconcile_with_schema;
use super::scope::Scope;
use super::{FieldSet, last_applied};
use crate::kind::{Schema, Strategy};
use serde_json::{Value, json};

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
        return Ok(object);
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
    if let Some(last) = &last {
        // No manager owns the name; mark it as owned so that `metadata` is not pruned with its last label.
        let mut owned = FieldSet::parse(json!({ "f:metadata": { "f:name": {} } })).unwrap_or_default();
        owned.add(fields.clone());
        entries.iter().for_each(|entry| owned.add(entry.fields.clone()));
        let has_other_paths = entries.iter().chain([last]).any(|entry| paths_may_differ(kind, entry));
        let unowned = if has_other_paths { Unowned::KeepContent } else { Unowned::Remove };
        prune(scope.root, &mut merged, last.fields.root(), Some(owned.root()), unowned);
    }

    let change = compare(scope, live, &merged);
    let conflicts = if options.force { Vec::new() } else { conflicts(kind, live, &entries, &change.set, options) };
    if !conflicts.is_empty() {
        return Err(conflicts);
    }

    for entry in &mut entries {
        entry.fields.subtract(&change.set);
        entry.fields.subtract(&change.removed);
    }

    // A no-op apply keeps the timestamp of the manager's last change.
    let unchanged = change.set.is_empty() && change.removed.is_empty();
    let time = last.filter(|_| unchanged).map_or_else(|| options.now.to_owned(), |last| last.time);
    entries.push(entry(fields, &time));
    write_entries(&mut merged, entries);

    if options.manager == last_applied::KUBECTL_MANAGER && options.subresource.is_empty() {
        last_applied::update_annotation(&mut merged, config);
    }

    Ok(merged)
}

/// Whether an entry was recorded in an API version that may have other paths for the same fields. Entries are not converted.
pub(super) fn paths_may_differ(kind: &dyn Strategy, entry: &Entry) -> bool {
    let converts = matches!(kind.schema(), Schema::BuiltIn(_)) || kind.conversion_webhook().is_some();
    converts && entry.api_version != kind.info().api_version()
}

fn conflicts(
    kind: &dyn Strategy,
    live: &Value,
    entries: &[Entry],
    changed: &FieldSet,
    options: &ApplyOptions<'_>,
) -> Vec<Conflict> {
    let mut conflicting: Vec<(&Entry, FieldSet)> = entries
        .iter()
        .map(|entry| (entry, entry.fields.intersection(changed)))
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
