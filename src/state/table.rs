//! The objects of one resource and their history.

use crate::by_name::ByName;
use crate::history::{History, Retention};
use crate::persistent::PersistentMap;
use crate::{Change, Compacted, Object, ObjectName};
use std::ops::Bound;
use std::sync::Arc;

/// One resource's objects ordered by namespace and name, with the history above its floor. Cloning is O(1).
#[derive(Clone, Default)]
pub struct Table {
    objects: PersistentMap<ByName, ()>,
    pub(crate) history: History,
}

impl Table {
    pub(crate) fn starting_at(floor: u64) -> Self {
        Self { objects: PersistentMap::new(), history: History::starting_at(floor) }
    }

    pub fn get(&self, namespace: &str, name: &str) -> Option<&Arc<Object>> {
        self.by_name(&ObjectName { namespace: namespace.into(), name: name.into() })
    }

    pub(crate) fn by_name(&self, name: &ObjectName) -> Option<&Arc<Object>> {
        self.objects.get_key(name).map(|ByName(object)| object)
    }

    /// Inserts an object and returns the one it replaces. Uses a single traversal, because each step costs several
    /// cache misses.
    pub(crate) fn put(&mut self, object: Arc<Object>) -> Option<Arc<Object>> {
        let mut previous = None;
        self.objects.update_cow(ByName(object), (), |entry, (), existing| {
            previous = existing.map(|(ByName(existing), ())| existing.clone());
            Some((entry, ()))
        });
        previous
    }

    pub(crate) fn remove(&mut self, name: &ObjectName) -> Option<Arc<Object>> {
        let previous = self.by_name(name).cloned()?;
        self.objects.remove_cow(name);
        Some(previous)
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
        let namespace: Option<Arc<str>> = namespace.map(Into::into);
        let start = match (after, &namespace) {
            (Some(name), _) => Bound::Excluded(name.clone()),
            (None, Some(ns)) => Bound::Included(ObjectName { namespace: ns.clone(), name: "".into() }),
            (None, None) => Bound::Unbounded,
        };
        self.objects
            .range::<ObjectName, _>((start, Bound::Unbounded))
            .map(|(ByName(object), ())| object)
            .take_while(move |object| namespace.as_ref().is_none_or(|ns| object.key.object.namespace == *ns))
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
        let mut objects = self.objects.clone();
        for change in self.history.after(revision)?.rev() {
            match &change.previous {
                Some(previous) => objects.insert_cow(ByName(previous.clone()), ()),
                None => objects.remove_cow(&change.key().object),
            };
        }
        Ok(Table { objects, history: History::starting_at(revision) })
    }
}
