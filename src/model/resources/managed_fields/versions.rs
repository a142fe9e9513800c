//! Field management across API versions.
//!
//! An entry's paths belong to the version that its manager wrote, and a conversion may move or merge fields. Paths cannot
//! be translated, so objects are converted to each entry's version and compared there.
//!
//! Mirrors `merge/update.go` of `sigs.k8s.io/structured-merge-diff`.

use super::FieldSet;
use super::compare::{Change, compare, compare_with_empty};
use super::entry::{Entry, take_managed_fields};
use super::prune::{Unowned, prune};
use super::scope::Scope;
use crate::kind::{Schema, Strategy};
use crate::registry::Kinds;
use raftsman_apimachinery::value::set;
use serde_json::{Value, json};
use std::convert::Infallible;

/// Access to the other versions of a kind.
pub trait Versions {
    type Error;

    fn kinds(&self) -> &Kinds;

    /// Has the conversion webhook of a custom resource convert `object` to the version `to`.
    ///
    /// # Errors
    ///
    /// The response is not available, or is a failure.
    fn call_webhook(&self, object: Value, to: &dyn Strategy) -> Result<Value, Self::Error>;
}

/// Knows no custom resource, so entries of their other versions are compared by path.
pub(super) struct BuiltInVersions;

impl Versions for BuiltInVersions {
    type Error = Infallible;

    fn kinds(&self) -> &Kinds {
        Kinds::built_in()
    }

    fn call_webhook(&self, object: Value, _to: &dyn Strategy) -> Result<Value, Infallible> {
        Ok(object)
    }
}

/// Whether an entry was recorded in an API version that may have other paths for the same fields.
pub(super) fn paths_may_differ(kind: &dyn Strategy, entry: &Entry) -> bool {
    let converts = matches!(kind.schema(), Schema::BuiltIn(_)) || kind.conversion_webhook().is_some();
    converts && entry.api_version != kind.info().api_version()
}

/// The change of one write, in the paths of every version that has an entry.
pub(super) struct Changes {
    pub requested: Change,
    /// By API version.
    others: Vec<(String, Change)>,
}

impl Changes {
    pub fn in_version(&self, api_version: &str) -> &Change {
        let other = self.others.iter().find(|(version, _)| version == api_version);
        other.map_or(&self.requested, |(_, change)| change)
    }
}

/// The fields that have an owner in one version.
struct OwnedFields<'a> {
    kind: &'a dyn Strategy,
    fields: FieldSet,
}

impl<'a> OwnedFields<'a> {
    fn new(kind: &'a dyn Strategy) -> Self {
        // No manager owns the name; mark it as owned so that `metadata` is not pruned with its last label.
        Self { kind, fields: FieldSet::parse(json!({ "f:metadata": { "f:name": {} } })).unwrap_or_default() }
    }
}

/// Compares and prunes the objects of one write, which are in the version `requested`.
pub(super) struct Converter<'a, V> {
    pub versions: &'a V,
    pub requested: &'a dyn Strategy,
    pub subresource: &'a str,
}

impl<'a, V: Versions> Converter<'a, V> {
    /// The version of an entry, if it has other paths than the request's and is still served.
    fn other_version(&self, entry: &Entry) -> Option<&'a dyn Strategy> {
        if !paths_may_differ(self.requested, entry) {
            return None;
        }

        let (group, version) = entry.api_version.split_once('/').unwrap_or(("", &entry.api_version));
        let other = &**self.versions.kinds().by_kind(group, version, self.requested.info().kind)?;

        // Clients can write entries, and another group may have a kind of the same name.
        (stored_resource(other) == stored_resource(self.requested)).then_some(other)
    }

    /// Drops the entries of versions that no longer exist, as upstream does. No manager could ever update them, so their
    /// conflicts would last.
    pub fn drop_removed_versions(&self, entries: &mut Vec<Entry>) {
        entries.retain(|entry| match self.requested.defined_versions() {
            Some(versions) => {
                entry.api_version.split_once('/').is_some_and(|(_, name)| versions.iter().any(|it| it == name))
            }
            None => !paths_may_differ(self.requested, entry) || self.other_version(entry).is_some(),
        });
    }

    fn scope(&self, kind: &'a dyn Strategy) -> Scope<'a> {
        Scope::new(kind, self.subresource)
    }

    fn convert(&self, object: &Value, from: &dyn Strategy, to: &dyn Strategy) -> Result<Value, V::Error> {
        let mut object = object.clone();
        take_managed_fields(&mut object);
        if from.info() == to.info() {
            return Ok(object);
        }

        set(&mut object, "apiVersion", from.info().api_version());
        if let Schema::Custom(_) = to.schema() {
            return self.versions.call_webhook(object, to);
        }

        let stored = from.to_stored(object);
        Ok(to.convert_stored(stored.to_string().as_bytes(), 0).unwrap_or(stored))
    }

    /// Completes `requested`, the change from `old` to `new`, for the versions of `entries`.
    pub fn changes(&self, entries: &[Entry], old: &Value, new: &Value, requested: Change) -> Result<Changes, V::Error> {
        let mut others: Vec<(String, Change)> = Vec::new();
        if requested == Change::default() {
            return Ok(Changes { requested, others });
        }

        for entry in entries {
            if let Some(kind) = self.other_version(entry)
                && others.iter().all(|(version, _)| *version != entry.api_version)
            {
                let old = self.convert(old, self.requested, kind)?;
                let new = self.convert(new, self.requested, kind)?;
                others.push((entry.api_version.clone(), compare(self.scope(kind), &old, &new)));
            }
        }

        Ok(Changes { requested, others })
    }

    /// Removes from `merged` the fields of `last`, the applier's previous entry, that none of `entries` owns. Those include
    /// the applier's new entry.
    pub fn prune(&self, mut merged: Value, last: &Entry, entries: &[&Entry]) -> Result<Value, V::Error> {
        let last_kind = self.other_version(last).unwrap_or(self.requested);
        let (mut owned, others) = self.owned_fields(last_kind, entries);

        // An entry whose version is no longer served may own fields under paths that nobody knows.
        let is_unknown = |entry: &Entry| paths_may_differ(self.requested, entry) && self.other_version(entry).is_none();
        let has_unknown = is_unknown(last) || entries.iter().any(|entry| is_unknown(entry));
        let unowned = if has_unknown { Unowned::KeepContent } else { Unowned::Remove };

        let root = self.scope(last_kind).root;
        if others.is_empty() {
            prune(root, &mut merged, last.fields.root(), Some(owned.fields.root()), unowned);
            return Ok(merged);
        }

        let before = self.convert(&merged, self.requested, last_kind)?;
        let without_unowned = |owned: &FieldSet| {
            let mut object = before.clone();
            prune(root, &mut object, last.fields.root(), Some(owned.root()), unowned);
            object
        };

        let mut pruned = without_unowned(&owned.fields);
        if pruned != before {
            for other in &others {
                owned.fields.add(self.needed_fields(&merged, &before, &pruned, last_kind, other)?);
            }
            pruned = without_unowned(&owned.fields);
        }

        // A conversion there and back may lose something, so it is made only for a change.
        if pruned == before { Ok(merged) } else { self.convert(&pruned, last_kind, self.requested) }
    }

    /// What `entries` own in the version `first`, and in each other version.
    fn owned_fields(&self, first: &'a dyn Strategy, entries: &[&Entry]) -> (OwnedFields<'a>, Vec<OwnedFields<'a>>) {
        let mut all = vec![OwnedFields::new(first)];
        for entry in entries {
            let kind = self.other_version(entry).unwrap_or(self.requested);
            let index = all.iter().position(|owned| owned.kind.info() == kind.info()).unwrap_or_else(|| {
                all.push(OwnedFields::new(kind));
                all.len() - 1
            });
            all[index].fields.add(entry.fields.clone());
        }

        (all.remove(0), all)
    }

    /// The paths of `before` that keep all or part of their value if what `pruned` lacks is removed, except for what `other`
    /// owns. Both objects are in the version `kind`, and `merged` is `before` in the request's version.
    fn needed_fields(
        &self,
        merged: &Value,
        before: &Value,
        pruned: &Value,
        kind: &'a dyn Strategy,
        other: &OwnedFields<'a>,
    ) -> Result<FieldSet, V::Error> {
        let other_scope = self.scope(other.kind);
        let mut kept = self.convert(merged, self.requested, other.kind)?;

        // A conversion may put a default in place of a pruned field, so a changed value counts as removed too.
        let pruned = self.convert(pruned, kind, other.kind)?;
        let Change { set, mut removed } = compare(other_scope, &kept, &pruned);
        removed.add(set);
        prune(other_scope.root, &mut kept, removed.root(), Some(other.fields.root()), Unowned::KeepContent);

        let kept = self.convert(&kept, other.kind, kind)?;
        let mut needed = compare_with_empty(self.scope(kind), &kept).set;
        let changed = compare(self.scope(kind), before, &kept).set;
        if changed.is_empty() {
            return Ok(needed);
        }

        // A changed value is needed unless it is only a default: `other` may own a part of an atomic list.
        let defaults = self.convert(&pruned, other.kind, kind)?;
        needed.subtract(&changed);
        needed.add(compare(self.scope(kind), &defaults, &kept).set);

        Ok(needed)
    }
}

/// The group and plural under which a kind's objects are stored.
fn stored_resource(kind: &dyn Strategy) -> (&'static str, &'static str) {
    let info = kind.stored_as().unwrap_or(kind).info();
    (info.group, info.plural)
}
