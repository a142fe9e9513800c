//! Indexes that are derived from the objects of some resources, and updated by their changes.
//!
//! A [`Derived`] keeps an [`Index`] with the tables from which it was derived. For another view, it finds the objects
//! that differ, and applies them to a copy of the index. The result always describes the caller's own view, whether
//! that is newer or older, so a change takes effect exactly as it would with a rebuild.

mod by_name;
mod differences;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

pub(crate) use by_name::ByName;
pub(crate) use differences::Difference;

use crate::blocking::off_workers;
use differences::{Relation, TableVersion};
use parking_lot::Mutex;
use raftsman_state::{Resource, View};
use std::sync::Arc;

/// An update that reads more JSON than this leaves the runtime's workers.
const MAX_INLINE_BYTES: usize = 32 * 1024;

/// An ordered map with O(1) clones, which share their entries.
pub(crate) type PersistentMap<K, V> = rpds::RedBlackTreeMapSync<K, V>;

/// Edits the map at a key of another map. An empty one is not kept.
pub(crate) fn edit_nested<K: Ord, N: Ord, V>(
    outer: &mut PersistentMap<K, PersistentMap<N, V>>,
    key: K,
    edit: impl FnOnce(&mut PersistentMap<N, V>),
) {
    let mut inner = outer.get(&key).cloned().unwrap_or_default();
    edit(&mut inner);

    if inner.is_empty() {
        outer.remove_mut(&key);
    } else {
        outer.insert_mut(key, inner);
    }
}

/// A function of a set of objects. It is cloned for each update, so it must consist of [`PersistentMap`]s and `Arc`s.
pub(crate) trait Index: Clone {
    /// Applies the objects that differ, each named once. The result must depend only on the objects that then exist.
    fn apply(&mut self, differences: &[Difference<'_>]);
}

/// An index, for any view.
///
/// No lock that a reader needs is held during an update. Concurrent callers may each make the same small update, which
/// is cheaper than waiting. Large ones take turns, so that the first does the work for all.
pub(crate) struct Derived<I> {
    resources: Vec<Resource>,
    latest: Mutex<Arc<Snapshot<I>>>,
    large_update: Mutex<()>,
}

struct Snapshot<I> {
    /// Of the view that `tables` are from.
    revision: u64,
    /// One for each resource.
    tables: Vec<TableVersion>,
    index: Arc<I>,
}

impl<I> Snapshot<I> {
    fn is_current(&self, resources: &[Resource], view: &View) -> bool {
        self.tables.iter().zip(resources).all(|(table, resource)| table.is_current(view, resource))
    }

    /// What differs in `tables`, and whether the history tells how they relate to this snapshot's.
    fn compare<'a>(&'a self, tables: &'a [TableVersion]) -> (Vec<Difference<'a>>, Relation) {
        let mut differences = Vec::new();
        let mut relation = Relation::SameHistory;
        for (from, to) in self.tables.iter().zip(tables) {
            if from.compare(to, &mut differences) == Relation::Unknown {
                relation = Relation::Unknown;
            }
        }

        (differences, relation)
    }
}

impl<I: Index> Derived<I> {
    /// `empty` is the index of no objects.
    pub(crate) fn new(resources: &[&str], empty: I) -> Self {
        let resources: Vec<Resource> = resources.iter().copied().map(Resource::from).collect();
        let tables = resources.iter().map(|resource| TableVersion::of(&View::default(), resource)).collect();
        let snapshot = Snapshot { revision: 0, tables, index: Arc::new(empty) };

        Self { resources, latest: Mutex::new(Arc::new(snapshot)), large_update: Mutex::default() }
    }

    /// The index of the objects in `view`.
    pub(crate) fn at(&self, view: &View) -> Arc<I> {
        let base = self.latest();
        if base.is_current(&self.resources, view) {
            return base.index.clone();
        }

        let tables: Vec<TableVersion> =
            self.resources.iter().map(|resource| TableVersion::of(view, resource)).collect();
        let (differences, relation) = base.compare(&tables);
        if differences.iter().map(Difference::json_len).sum::<usize>() <= MAX_INLINE_BYTES {
            let index = updated(&base.index, &differences);
            return self.publish(view, tables, index, relation);
        }

        off_workers(|| {
            let _turn = self.large_update.lock();

            let base = self.latest();
            let (differences, relation) = base.compare(&tables);
            let index = updated(&base.index, &differences);
            self.publish(view, tables, index, relation)
        })
    }

    fn latest(&self) -> Arc<Snapshot<I>> {
        self.latest.lock().clone()
    }

    /// Keeps the index for later callers, unless its view is known to be older. Returns the index to use.
    fn publish(&self, view: &View, tables: Vec<TableVersion>, index: Arc<I>, relation: Relation) -> Arc<I> {
        let mut latest = self.latest.lock();

        // Concurrent callers must end up with one index, so that they share what it builds lazily.
        if latest.is_current(&self.resources, view) {
            return latest.index.clone();
        }

        if view.revision() >= latest.revision || relation == Relation::Unknown {
            let snapshot = Snapshot { revision: view.revision(), tables, index: index.clone() };
            let replaced = std::mem::replace(&mut *latest, Arc::new(snapshot));

            // Freeing it can take long.
            drop(latest);
            drop(replaced);
        }

        index
    }
}

fn updated<I: Index>(index: &Arc<I>, differences: &[Difference<'_>]) -> Arc<I> {
    let mut index = index.clone();
    if !differences.is_empty() {
        Arc::make_mut(&mut index).apply(differences);
    }

    index
}
