//! The objects of one resource and their history.

use crate::history::{History, Retention};
use crate::persistent::{Iter, PersistentVec};
use crate::{Change, Compacted, Object, ObjectName};
use std::sync::Arc;

/// One resource's objects ordered by namespace and name, with the history above its floor. Cloning is O(1).
#[derive(Clone, Default)]
pub struct Table {
    objects: PersistentVec<Arc<Object>>,
    pub(crate) history: History,
}

impl Table {
    pub(crate) fn starting_at(floor: u64) -> Self {
        Self { objects: PersistentVec::default(), history: History::starting_at(floor) }
    }

    /// `objects` must be in the order of their keys, which must differ.
    pub(crate) fn from_sorted(objects: Vec<Arc<Object>>, history: History) -> Self {
        Self { objects: PersistentVec::from_vec(objects), history }
    }

    pub fn get(&self, namespace: &str, name: &str) -> Option<&Arc<Object>> {
        let entry = self.objects.search(|object| (object.key.namespace(), object.key.name()).cmp(&(namespace, name)));
        entry.ok().map(|(_, object)| object)
    }

    pub(crate) fn by_name(&self, name: &ObjectName) -> Option<&Arc<Object>> {
        self.search(name).ok().map(|(_, object)| object)
    }

    /// The object with this name and all that follow it; `None` if there is no such object.
    pub(crate) fn iter_from(&self, name: &ObjectName) -> Option<Iter<'_, Arc<Object>>> {
        self.search(name).ok().map(|(position, _)| self.objects.iter_from(position))
    }

    fn search(&self, name: &ObjectName) -> Result<(usize, &Arc<Object>), usize> {
        self.objects.search(|object| object.key.object.cmp(name))
    }

    /// Inserts an object, and returns it and the one that it replaces. The two share their key, and their metadata if
    /// it is equal.
    pub(crate) fn put(&mut self, mut object: Object) -> (Arc<Object>, Option<Arc<Object>>) {
        let position = self.search(&object.key.object).map(|(position, previous)| {
            object.share_with(previous);
            position
        });
        let object = Arc::new(object);
        (object.clone(), self.put_at(position, object))
    }

    /// Replaces or inserts, according to the result of a search.
    fn put_at(&mut self, position: Result<usize, usize>, object: Arc<Object>) -> Option<Arc<Object>> {
        match position {
            Ok(position) => Some(self.objects.replace(position, object)),
            Err(position) => {
                self.objects.insert(position, object);
                None
            }
        }
    }

    pub(crate) fn remove(&mut self, name: &ObjectName) -> Option<Arc<Object>> {
        let (position, _) = self.search(name).ok()?;
        Some(self.objects.remove(position))
    }

    pub fn len(&self) -> usize {
        self.objects.len()
    }

    pub fn is_empty(&self) -> bool {
        self.objects.len() == 0
    }

    /// The revision of the newest change, or the floor if that is higher. A different value means that the table has
    /// changed.
    pub fn newest_revision(&self) -> u64 {
        self.history.newest_revision()
    }

    /// Whether an object may have changed after `revision`. Unlike [`Self::newest_revision`], this ignores compaction.
    pub fn has_changed_after(&self, revision: u64) -> bool {
        self.history.has_changed_after(revision)
    }

    /// The number of changes in the history.
    pub fn history_len(&self) -> usize {
        self.history.len()
    }

    /// The approximate size of the history in bytes.
    pub fn history_bytes(&self) -> u64 {
        self.history.bytes()
    }

    /// Objects in order: of one namespace or of all, strictly after a (namespace, name) if given.
    pub fn list<'a>(
        &'a self,
        namespace: Option<&str>,
        after: Option<&ObjectName>,
    ) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        let objects = &self.objects;
        let mut positions = namespace.map_or(0..objects.len(), |namespace| {
            let start = objects.partition_point(|object| object.key.namespace() < namespace);
            start..objects.partition_point(|object| object.key.namespace() <= namespace)
        });
        if let Some(after) = after {
            positions.start = positions.start.max(objects.partition_point(|object| object.key.object <= *after));
        }

        objects.range(positions)
    }

    /// Changes after a revision, oldest first.
    ///
    /// # Errors
    /// [`Compacted`] when the revision lies below the floor.
    pub fn changes_after(
        &self,
        revision: u64,
    ) -> Result<impl DoubleEndedIterator<Item = &Arc<Change>> + use<'_>, Compacted> {
        self.history.after(revision)
    }

    /// The compaction floor of the history.
    pub fn floor(&self) -> u64 {
        self.history.floor()
    }

    /// Returns the floor that satisfies `retention`, advancing by at most one step. `None` if the history is within its
    /// limits.
    pub fn compaction_floor(&self, retention: Retention) -> Option<u64> {
        self.history.compaction_floor(retention)
    }

    /// The table as it was at a revision, rolled back through history. The result has no history of its own.
    ///
    /// # Errors
    /// [`Compacted`] when the revision lies below the floor.
    pub fn at(&self, revision: u64) -> Result<Table, Compacted> {
        let mut table = Table { objects: self.objects.clone(), history: History::starting_at(revision) };
        for change in self.history.after(revision)?.rev() {
            let name = &change.key().object;
            match &change.previous {
                Some(previous) => {
                    let position = table.search(name).map(|(position, _)| position);
                    table.put_at(position, previous.clone())
                }
                None => table.remove(name),
            };
        }

        Ok(table)
    }
}
