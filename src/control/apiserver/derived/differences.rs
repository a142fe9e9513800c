//! Finds the objects in which two versions of a table differ.

use raftsman_state::{Change, Key, Object, Resource, Table, View};
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

/// Stands for the table of a resource that never had objects.
static EMPTY: LazyLock<Table> = LazyLock::new(Table::default);

/// An object that an index must add, replace or remove.
pub(crate) struct Difference<'a> {
    pub key: &'a Key,
    /// The object that the index was derived from.
    pub old: Option<&'a Arc<Object>>,
    pub new: Option<&'a Arc<Object>>,
}

impl Difference<'_> {
    pub(super) fn json_len(&self) -> usize {
        self.old.into_iter().chain(self.new).map(|object| object.json_len()).sum()
    }
}

/// How two versions of a table relate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    /// The history of one leads back to the other.
    SameHistory,
    /// They are of different epochs or histories, or the changes between them are compacted.
    Unknown,
}

/// A resource's table in one view. It does not keep the view's other tables in memory.
pub(super) struct TableVersion {
    epoch: u64,
    table: Table,
    /// `None` if the history is empty.
    newest_change: Option<Arc<Change>>,
}

impl TableVersion {
    pub(super) fn of(view: &View, resource: &Resource) -> Self {
        let table = view.table(resource).unwrap_or(&EMPTY).clone();
        let newest_change = change_at(&table, table.newest_revision()).cloned();

        Self { epoch: view.epoch(), table, newest_change }
    }

    /// Whether `view` has this version. A compaction makes another one, so that the compacted changes are freed.
    pub(super) fn is_current(&self, view: &View, resource: &Resource) -> bool {
        let table = view.table(resource).unwrap_or(&EMPTY);

        self.epoch == view.epoch()
            && self.table.newest_revision() == table.newest_revision()
            && self.table.floor() == table.floor()
            && !self.diverges_from(table)
    }

    /// Whether a table that is at least as new has another change in place of this one's newest.
    fn diverges_from(&self, newer: &Table) -> bool {
        self.newest_change.as_ref().filter(|own| own.revision > newer.floor()).is_some_and(|own| {
            change_at(newer, own.revision).is_none_or(|other| !Arc::ptr_eq(&own.object, &other.object))
        })
    }

    /// Appends what differs in `to`. That takes time in proportion to the changes between the two, or to their objects
    /// if the relation is unknown. Either way, it reads no JSON.
    pub(super) fn compare<'a>(&'a self, to: &'a Self, differences: &mut Vec<Difference<'a>>) -> Relation {
        let is_forward = self.table.newest_revision() <= to.table.newest_revision();
        let changed = if is_forward { self.keys_changed_until(to) } else { to.keys_changed_until(self) };

        let relation = if changed.is_some() { Relation::SameHistory } else { Relation::Unknown };
        let keys = changed.unwrap_or_else(|| self.keys().chain(to.keys()).collect());

        for key in keys {
            let old = self.table.get(key.namespace(), key.name());
            let new = to.table.get(key.namespace(), key.name());

            // Revisions would not do: another history may have given them to other objects.
            if old.map(Arc::as_ptr) != new.map(Arc::as_ptr) {
                differences.push(Difference { key, old, new });
            }
        }

        relation
    }

    /// `None` unless the history of `newer` leads back to this version.
    fn keys_changed_until<'a>(&self, newer: &'a Self) -> Option<BTreeSet<&'a Key>> {
        if self.epoch != newer.epoch || self.diverges_from(&newer.table) {
            return None;
        }

        // The floor may have passed this version without any change.
        let revision = self.table.newest_revision();
        if !newer.table.has_changed_after(revision) {
            return Some(BTreeSet::new());
        }

        Some(newer.table.changes_after(revision).ok()?.map(|change| change.key()).collect())
    }

    fn keys(&self) -> impl Iterator<Item = &Key> {
        self.table.list(None, None).map(|object| &object.key)
    }
}

fn change_at(table: &Table, revision: u64) -> Option<&Arc<Change>> {
    table.changes_after(revision.checked_sub(1)?).ok()?.next().filter(|change| change.revision == revision)
}
