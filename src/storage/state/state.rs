//! The state machine. `apply` is the only way to change it, and is deterministic across members.

use crate::compressor::Compressor;
use crate::interner::NamespaceInterner;
use crate::view::View;
use crate::{Change, Compare, Object, Op, Outcome, Resource, SessionRecord, Table, Txn};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The effects of one [`Txn`], to be persisted and published.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Applied {
    /// The result for the proposer; `None` only in a default value.
    pub outcome: Option<Outcome>,
    /// Changes in the order of their revisions.
    pub changes: Vec<Arc<Change>>,
    /// Revisions whose records storage no longer needs (superseded objects and tombstones below the floor).
    pub dropped: Vec<u64>,
    /// Resources whose floor moved, with the new floor.
    pub floors: Vec<(Resource, u64)>,
    /// A new epoch began: all sessions ended and storage must delete them.
    pub sessions_ended: bool,
}

/// A change to one key, at its object's revision.
enum Edit {
    Put(Object),
    /// Holds the deleted object, at the revision of the deletion.
    Delete(Object),
}

/// The replicated state. Readers access it through [`State::view`].
#[derive(Clone, Default)]
pub struct State {
    pub(crate) view: View,
    sessions: BTreeMap<u64, SessionRecord>,
    pub(crate) interner: NamespaceInterner,
    pub(crate) compressor: Compressor,
}

impl State {
    /// An O(1) snapshot.
    pub fn view(&self) -> View {
        self.view.clone()
    }

    /// The revision of the newest change.
    pub fn revision(&self) -> u64 {
        self.view.revision
    }

    /// The Raft term of the newest entry applied.
    pub fn term(&self) -> u64 {
        self.view.term
    }

    /// 0 initially; raised by each restore or forced recovery.
    pub fn epoch(&self) -> u64 {
        self.view.epoch
    }

    /// The floor of tables without one of their own.
    pub fn base_floor(&self) -> u64 {
        self.view.base_floor
    }

    /// Sessions by member, for storage.
    pub fn sessions(&self) -> &BTreeMap<u64, SessionRecord> {
        &self.sessions
    }

    /// Applies one log entry of a Raft term.
    pub fn apply(&mut self, term: u64, txn: &Txn) -> Applied {
        self.view.term = term;

        if let Some(origin) = &txn.origin
            && let Some(outcome) =
                self.sessions.get(&origin.member).and_then(|session| session.previous_outcome(origin))
        {
            return Applied { outcome: Some(outcome), ..Applied::default() };
        }

        let mut applied = Applied::default();
        let outcome = match txn.compares.iter().position(|compare| !self.evaluate(term, compare)) {
            Some(compare) => Outcome::Failed { compare, found: self.found_revision(&txn.compares[compare]) },
            None => Outcome::Committed(txn.ops.iter().map(|op| self.execute(op, &mut applied)).collect()),
        };

        if let Some(origin) = &txn.origin {
            self.sessions.entry(origin.member).or_default().record(origin, outcome.clone());
        }

        applied.outcome = Some(outcome);
        applied
    }

    fn evaluate(&self, term: u64, compare: &Compare) -> bool {
        match compare {
            Compare::Absent(key) => self.view.get(key).is_none(),
            Compare::Revision(key, revision) => self.view.get(key).is_some_and(|o| o.revision == *revision),
            Compare::Uid(key, uid) => self.view.get(key).is_some_and(|o| o.meta.uid == *uid),
            Compare::NotDeleting(key) => self.view.get(key).is_some_and(|o| !o.meta.deleting),
            Compare::Term(expected) => *expected == term,
        }
    }

    fn found_revision(&self, compare: &Compare) -> u64 {
        match compare {
            Compare::Absent(key) | Compare::Revision(key, _) | Compare::Uid(key, _) | Compare::NotDeleting(key) => {
                self.view.get(key).map_or(0, |object| object.revision)
            }
            Compare::Term(_) => 0,
        }
    }

    /// Executes one operation and returns its revision, or 0 if it took none.
    fn execute(&mut self, op: &Op, applied: &mut Applied) -> u64 {
        match op {
            Op::Put { key, meta, body } => {
                let revision = self.view.revision + 1;
                let object = Object::new(self.interner.intern_key(key), meta.clone(), body, revision);
                self.commit(Edit::Put(object), applied)
            }
            Op::Delete { key } => {
                let revision = self.view.revision + 1;
                let Some(object) = self.view.get(key).map(|previous| previous.with_revision(revision)) else {
                    return 0;
                };

                self.commit(Edit::Delete(object), applied)
            }
            Op::Compact { resource, floor } => {
                let floor = (*floor).min(self.view.revision);
                self.compact(resource, floor, applied);
                0
            }
            Op::BeginEpoch { revision, epoch } => {
                self.begin_epoch(*revision, *epoch, applied);
                0
            }
        }
    }

    /// Installs an edit of a transaction, and returns its revision.
    fn commit(&mut self, edit: Edit, applied: &mut Applied) -> u64 {
        let change = self.install(edit);
        let revision = change.revision;

        self.compressor.record_write(&change.object);
        if let Some(previous) = &change.previous {
            previous.typed.mark_superseded();
        }

        applied.changes.push(change);
        revision
    }

    /// Adds a change to the table, the indexes and, if it is above the floor as every new one is, the history.
    fn install(&mut self, edit: Edit) -> Arc<Change> {
        let (Edit::Put(object) | Edit::Delete(object)) = &edit;
        let revision = object.revision;
        let deleted = matches!(edit, Edit::Delete(_));

        self.view.revision = self.view.revision.max(revision);
        let table = table_mut(&mut self.view, &object.key.resource);
        let (object, previous) = match edit {
            Edit::Put(object) => table.put(object),
            Edit::Delete(object) => {
                let previous = table.remove(&object.key.object);
                (Arc::new(object), previous)
            }
        };

        let change = Arc::new(Change { revision, object, previous, deleted });
        if revision > table.floor() {
            table.history.push(change.clone());
        }

        let new_size = if deleted { 0 } else { change.object.footprint() };
        let old_size = change.previous.as_ref().map_or(0, |previous| previous.footprint());
        self.view.object_bytes = self.view.object_bytes + new_size - old_size;
        self.view.namespace_sizes.resize(change.key(), old_size, new_size);

        let before = change.previous.as_ref().map(|previous| &*previous.meta);
        self.view.index.update(change.key(), before, (!deleted).then_some(&*change.object.meta));
        change
    }

    fn compact(&mut self, resource: &Resource, floor: u64, applied: &mut Applied) {
        let Some(mut table) = self.view.table(resource).filter(|table| table.floor() < floor).cloned() else {
            return;
        };

        for removed in table.history.compact(floor) {
            applied.dropped.extend(removed.previous.as_ref().map(|previous| previous.revision));
            if removed.deleted {
                applied.dropped.push(removed.revision);
            }
        }
        applied.floors.push((resource.clone(), floor));

        let tables = Arc::make_mut(&mut self.view.tables);
        if table.is_empty() && table.history_len() == 0 {
            tables.remove(resource);
            Arc::make_mut(&mut self.view.retired).insert(resource.clone(), Arc::new(table));
            self.view.retired_floor = self.view.retired_floor.max(floor);
        } else {
            tables.insert(resource.clone(), Arc::new(table));
        }
    }

    fn begin_epoch(&mut self, revision: u64, epoch: u64, applied: &mut Applied) {
        self.view.epoch = epoch.max(self.view.epoch + 1);
        self.view.revision = self.view.revision.max(revision);
        let floor = self.view.revision;
        let resources: Vec<Resource> = self.view.tables.keys().chain(self.view.retired.keys()).cloned().collect();
        for resource in resources {
            self.compact(&resource, floor, applied);
        }
        self.view.base_floor = floor;
        // Session numbers come from the log, which restarts.
        self.sessions.clear();
        applied.sessions_ended = true;
    }

    /// An empty state into which a [`crate::Loader`] loads the stored changes. `floors` holds each resource's own floor.
    pub fn restored(
        revision: u64,
        term: u64,
        epoch: u64,
        base_floor: u64,
        floors: impl IntoIterator<Item = (Resource, u64)>,
        sessions: BTreeMap<u64, SessionRecord>,
    ) -> Self {
        // Every table starts out retired until something is loaded into it.
        let retired_tables = floors
            .into_iter()
            .map(|(resource, floor)| (resource, Arc::new(Table::starting_at(floor))))
            .collect::<BTreeMap<_, _>>();
        let retired_floor = retired_tables.values().map(|table| table.floor()).max().unwrap_or(0);

        let view = View {
            revision,
            term,
            epoch,
            base_floor,
            retired: Arc::new(retired_tables),
            retired_floor,
            ..View::default()
        };
        Self { view, sessions, ..Self::default() }
    }

    /// Loads one stored change: an object, or `None` for a deletion. Revisions must ascend. A deletion of an absent key
    /// (its object is below the floor) is skipped.
    ///
    /// This is the simple implementation against which [`crate::Loader`] is tested.
    #[cfg(test)]
    pub(crate) fn load(&mut self, key: &crate::Key, revision: u64, object: Option<Object>) {
        let edit = match (object, self.view.get(key)) {
            (Some(mut object), _) => {
                object.key = self.interner.intern_key(key);
                Edit::Put(object)
            }
            (None, Some(existing)) => Edit::Delete(existing.with_revision(revision)),
            (None, None) => return,
        };

        let change = self.install(edit);
        self.compressor.compress(&change.object);
    }
}

/// The table of a resource, for writing. It is created, or taken from the retired ones, if necessary.
fn table_mut<'a>(view: &'a mut View, resource: &Resource) -> &'a mut Table {
    let View { base_floor, tables, retired, .. } = view;

    let table = Arc::make_mut(tables).entry(resource.clone()).or_insert_with(|| {
        Arc::make_mut(retired).remove(resource).unwrap_or_else(|| Arc::new(Table::starting_at(*base_floor)))
    });

    Arc::make_mut(table)
}
