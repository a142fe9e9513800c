//! Keeps an aggregate of a table's objects up with the table's history.

use parking_lot::Mutex;
use raftsman_state::{Key, Object, Resource, Table, View};
use std::collections::{BTreeSet, HashMap};

/// A value that is made of the entries of many objects. It must not depend on the order of insertions and removals.
pub trait Aggregate: Default {
    type Entry;

    fn insert(&mut self, key: &Key, entry: &Self::Entry);

    /// Undoes [`Self::insert`]. An object's entries are always removed together.
    fn remove(&mut self, key: &Key, entry: &Self::Entry);
}

/// The entries of an object. They must depend on nothing but the object.
pub type EntriesFn<E> = fn(&Object) -> Vec<E>;

pub struct TableIndex<A: Aggregate> {
    resource: Resource,
    entries_of: EntriesFn<A::Entry>,
    state: Mutex<Option<IndexState<A>>>,
}

struct IndexState<A: Aggregate> {
    /// The table's newest revision that is included.
    revision: u64,
    aggregate: A,
    /// Only objects that have entries.
    entries: HashMap<Key, Vec<A::Entry>>,
}

impl<A: Aggregate> TableIndex<A> {
    pub fn new(resource: &Resource, entries_of: EntriesFn<A::Entry>) -> Self {
        Self { resource: resource.clone(), entries_of, state: Mutex::default() }
    }

    /// Reads the aggregate of exactly this View. A View that lacks a change which another caller's had is scanned, so
    /// callers on different threads should not share an index.
    pub fn read<R>(&self, view: &View, read: impl FnOnce(&A) -> R) -> R {
        let Some(table) = view.table(&self.resource) else { return read(&A::default()) };

        let mut slot = self.state.lock();
        if slot.as_ref().is_some_and(|state| view.revision() < state.revision) {
            drop(slot);
            return read(&self.build(table, None).aggregate);
        }

        // Taken out, so that a panic leaves no half-updated index. A restore may bring back objects of any revision.
        let state = match slot.take().filter(|state| state.revision >= view.epoch_start_revision()) {
            Some(state) => self.catch_up(state, table),
            None => self.build(table, None),
        };

        read(&slot.insert(state).aggregate)
    }

    /// Reads only the objects that are newer than `outdated`. An index that is seldom queried misses changes each time.
    fn build(&self, table: &Table, mut outdated: Option<IndexState<A>>) -> IndexState<A> {
        let revision = table.newest_revision();
        let mut state = IndexState { revision, aggregate: A::default(), entries: HashMap::new() };

        for object in table.list(None, None) {
            let entries = match outdated.as_mut().filter(|outdated| object.revision <= outdated.revision) {
                Some(outdated) => outdated.entries.remove(&object.key).unwrap_or_default(),
                None => (self.entries_of)(object),
            };
            state.insert(&object.key, entries);
        }

        state
    }

    fn catch_up(&self, mut state: IndexState<A>, table: &Table) -> IndexState<A> {
        if !table.has_changed_after(state.revision) {
            return state;
        }
        let Ok(changes) = table.changes_after(state.revision) else {
            return self.build(table, Some(state));
        };

        let changed: BTreeSet<&Key> = changes.map(|change| change.key()).collect();
        for key in changed {
            state.remove(key);
            if let Some(object) = table.get(key.namespace(), key.name()) {
                state.insert(key, (self.entries_of)(object));
            }
        }

        state.revision = table.newest_revision();
        state
    }
}

impl<A: Aggregate> IndexState<A> {
    fn insert(&mut self, key: &Key, entries: Vec<A::Entry>) {
        if entries.is_empty() {
            return;
        }

        for entry in &entries {
            self.aggregate.insert(key, entry);
        }
        self.entries.insert(key.clone(), entries);
    }

    fn remove(&mut self, key: &Key) {
        for entry in self.entries.remove(key).into_iter().flatten() {
            self.aggregate.remove(key, &entry);
        }
    }
}
