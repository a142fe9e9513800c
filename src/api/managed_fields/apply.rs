//! Server-side apply: the configuration of one manager joined with the object as it stands.

use super::blank::blank;
use super::compare::compare;
use super::entry::{Entry, Operation, stored, take_out, write};
use super::merge::merge;
use super::prune::{Unowned, prune};
use super::said::said;
use super::scope::Scope;
use super::{Fields, last_applied};
use crate::kind::{Schema, Strategy};
use serde_json::{Value, json};

/// Who held the fields of an object of which nobody had kept account.
const BEFORE: &str = "before-first-apply";

/// Fields that another manager owns with another value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// Who owns them.
    pub manager: String,
    /// How the owner came to them.
    pub operation: Operation,
    /// The part of the object that it writes to; empty for the object itself.
    pub subresource: String,
    /// The version in which it wrote.
    pub api_version: String,
    /// Paths such as `.spec.replicas`.
    pub fields: Vec<String>,
}

/// On whose behalf and how a configuration is applied.
#[derive(Debug, Clone, Copy)]
pub struct Applier<'a> {
    /// Who applies.
    pub manager: &'a str,
    /// The part of the object that is applied to; empty for the object itself.
    pub subresource: &'a str,
    /// Takes what others own.
    pub force: bool,
    /// RFC 3339 with seconds.
    pub now: &'a str,
}

/// The object that a configuration makes of `live` (nothing: the configuration itself), ownership recorded. The
/// configuration stands as it was sent: `false` and `""` say something of a field, which decoding would drop. So what
/// comes out is yet to be decoded, too.
///
/// # Errors
/// The conflicts, unless `force` takes the fields over.
pub fn apply(
    kind: &dyn Strategy,
    live: Option<&Value>,
    config: &Value,
    applier: &Applier<'_>,
) -> Result<Value, Vec<Conflict>> {
    let scope = Scope::new(kind, applier.subresource);
    let fields = said(scope, config);
    let entry = |fields, time: &str| Entry {
        manager: applier.manager.to_owned(),
        operation: Operation::Apply,
        subresource: applier.subresource.to_owned(),
        api_version: kind.info().api_version(),
        time: time.to_owned(),
        fields,
    };
    let Some(live) = live else {
        let mut object = config.clone();
        write(&mut object, vec![entry(fields, applier.now)]);
        return Ok(object);
    };

    let mut entries = stored(live);
    if entries.is_empty() {
        let found = compare(scope, blank(kind.info().kind), live).set;
        entries.push(Entry { manager: BEFORE.to_owned(), operation: Operation::Update, ..entry(found, applier.now) });
    }
    let mine = |entry: &Entry| entry.is(applier.manager, Operation::Apply, applier.subresource);
    let last = entries.iter().position(mine).map(|at| entries.remove(at));

    let mut merged = live.clone();
    take_out(&mut merged);
    merge(scope.root, &mut merged, config);
    if let Some(last) = &last {
        // Nobody is recorded as the owner of the name, and metadata must not go with its last label.
        let mut owned = Fields::read(json!({ "f:metadata": { "f:name": {} } })).unwrap_or_default();
        owned.add(fields.clone());
        entries.iter().for_each(|entry| owned.add(entry.fields.clone()));
        let has_other_paths = entries.iter().chain([last]).any(|entry| paths_may_differ(kind, entry));
        let unowned = if has_other_paths { Unowned::KeepContent } else { Unowned::Remove };
        prune(scope.root, &mut merged, last.fields.root(), Some(owned.root()), unowned);
    }

    let change = compare(scope, live, &merged);
    let conflicts = if applier.force { Vec::new() } else { conflicts(kind, live, &entries, &change.set, applier) };
    if !conflicts.is_empty() {
        return Err(conflicts);
    }
    for entry in &mut entries {
        entry.fields.subtract(&change.set);
        entry.fields.subtract(&change.gone);
    }
    // Whoever applies what is there already was here when it last changed something.
    let unchanged = change.set.is_empty() && change.gone.is_empty();
    let time = last.filter(|_| unchanged).map_or_else(|| applier.now.to_owned(), |last| last.time);
    entries.push(entry(fields, &time));
    write(&mut merged, entries);
    if applier.manager == last_applied::KUBECTL && applier.subresource.is_empty() {
        last_applied::keep(&mut merged, config);
    }
    Ok(merged)
}

/// Whether an entry was recorded in an API version that may have other paths for the same fields. Entries are not converted.
fn paths_may_differ(kind: &dyn Strategy, entry: &Entry) -> bool {
    let converts = matches!(kind.schema(), Schema::BuiltIn(_)) || kind.converter().is_some();
    converts && entry.api_version != kind.info().api_version()
}

fn conflicts(
    kind: &dyn Strategy,
    live: &Value,
    entries: &[Entry],
    changed: &Fields,
    applier: &Applier<'_>,
) -> Vec<Conflict> {
    let mut taken: Vec<(&Entry, Fields)> = entries
        .iter()
        .map(|entry| (entry, entry.fields.common(changed)))
        .filter(|(_, taken)| !taken.is_empty())
        .collect();
    if !taken.is_empty() && applier.manager == last_applied::KUBECTL && applier.subresource.is_empty() {
        // What kubectl applied on the client's side is its own, under whatever name.
        let own = last_applied::unchanged(kind, live);
        taken.iter_mut().for_each(|(_, taken)| taken.subtract(&own));
        taken.retain(|(_, taken)| !taken.is_empty());
    }
    taken.sort_by(|(a, _), (b, _)| (&a.manager, a.operation).cmp(&(&b.manager, b.operation)));
    let conflict = |(entry, taken): (&Entry, Fields)| Conflict {
        manager: entry.manager.clone(),
        operation: entry.operation,
        subresource: entry.subresource.clone(),
        api_version: entry.api_version.clone(),
        fields: taken.paths(),
    };
    taken.into_iter().map(conflict).collect()
}
