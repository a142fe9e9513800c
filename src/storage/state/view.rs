//! An O(1) snapshot of the whole state, taken between transactions.

use crate::index::{OWNER_INDEX, ReverseIndex, UID_INDEX, entries};
use crate::namespace_sizes::NamespaceSizes;
use crate::persistent::Iter;
use crate::{Change, Compacted, Key, Object, Resource, Table};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The map of objects at a revision. Cloning is O(1); a clone never changes.
#[derive(Clone, Default)]
pub struct View {
    pub(crate) revision: u64,
    pub(crate) term: u64,
    pub(crate) epoch: u64,
    /// Derived from the tables, and not stored.
    pub(crate) object_bytes: u64,
    pub(crate) namespace_sizes: NamespaceSizes,
    /// The floor that a table begins with when its first object appears: 0, or where an epoch began.
    pub(crate) base_floor: u64,
    /// Each table is behind an `Arc`, because a write to one table copies this map.
    pub(crate) tables: Arc<BTreeMap<Resource, Arc<Table>>>,
    /// Tables with neither objects nor history, such as those of deleted CRDs. Only their floor remains, to reject
    /// reads of older revisions. They are kept separate so that writes do not copy them and watchers do not scan them.
    pub(crate) retired: Arc<BTreeMap<Resource, Arc<Table>>>,
    /// An upper bound of the floors in `retired`.
    pub(crate) retired_floor: u64,
    pub(crate) index: ReverseIndex,
}

impl View {
    /// The revision of the newest change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The Raft term of the newest applied entry.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// 0 initially; raised by each restore or forced recovery.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The revision at which the current epoch began. Objects with a lower revision came from a backup, or from the
    /// master that the cluster was recovered from.
    pub fn epoch_start_revision(&self) -> u64 {
        self.base_floor
    }

    /// The sum of [`Object::footprint`] over all current objects, in O(1).
    pub fn object_bytes(&self) -> u64 {
        self.object_bytes
    }

    /// The part of [`Self::object_bytes`] that is in one namespace.
    pub fn namespace_bytes(&self, namespace: &str) -> u64 {
        self.namespace_sizes.get(namespace)
    }

    /// The sum of [`Table::history_bytes`] over all resources.
    pub fn history_bytes(&self) -> u64 {
        self.tables.values().map(|table| table.history_bytes()).sum()
    }

    pub fn get(&self, key: &Key) -> Option<&Arc<Object>> {
        self.tables.get(&key.resource)?.by_name(&key.object)
    }

    /// A resource's objects and history; `None` if it never held any.
    pub fn table(&self, resource: &Resource) -> Option<&Table> {
        self.tables.get(resource).or_else(|| self.retired.get(resource)).map(|table| &**table)
    }

    /// The compaction floor of a resource, which need not have a table.
    pub(crate) fn floor(&self, resource: &Resource) -> u64 {
        self.table(resource).map_or(self.base_floor, Table::floor)
    }

    /// All resources that have objects or history.
    pub fn tables(&self) -> impl Iterator<Item = (&Resource, &Table)> {
        self.tables.iter().map(|(resource, table)| (resource, &**table))
    }

    /// Like [`Self::tables`], plus the retired tables that may have had changes after `revision`: all tables that a
    /// watcher must check.
    pub fn tables_after(&self, revision: u64) -> impl Iterator<Item = (&Resource, &Table)> {
        let retired = (revision < self.retired_floor).then(|| self.retired.iter()).into_iter().flatten();
        let retired = retired.map(|(resource, table)| (resource, &**table));
        self.tables().chain(retired.filter(move |(_, table)| revision < table.floor()))
    }

    /// Objects of a resource in order, of one namespace or of all.
    pub fn list<'a>(
        &'a self,
        resource: &Resource,
        namespace: Option<&str>,
    ) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        self.tables.get(resource).map(|table| table.list(namespace, None)).into_iter().flatten()
    }

    /// A resource's changes after a revision, oldest first.
    ///
    /// # Errors
    /// [`Compacted`] when the revision lies below the resource's floor.
    pub fn changes_after<'a>(
        &'a self,
        resource: &Resource,
        revision: u64,
    ) -> Result<Box<dyn Iterator<Item = &'a Arc<Change>> + Send + 'a>, Compacted> {
        match self.table(resource) {
            Some(table) => Ok(Box::new(table.changes_after(revision)?)),
            // The resource may have had objects before this epoch.
            None if revision < self.base_floor => Err(Compacted { requested: revision, floor: self.base_floor }),
            None => Ok(Box::new(std::iter::empty())),
        }
    }

    /// A resource as it was at a revision; see [`Table::at`].
    ///
    /// # Errors
    /// [`Compacted`] when the revision lies below the resource's floor.
    pub fn table_at(&self, resource: &Resource, revision: u64) -> Result<Table, Compacted> {
        match self.table(resource) {
            Some(table) => table.at(revision),
            None => Table::starting_at(self.base_floor).at(revision),
        }
    }

    /// Objects whose `meta.index` has this entry, over all resources, in key order.
    pub fn by_index<'a>(&'a self, index: &str, value: &str) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        let mut candidates = self.get_each(self.index.candidates(index, value));
        // The first match lends its copy of the entry, so that the iterator need not borrow or copy the arguments.
        let first = candidates.find_map(|object| {
            let entry = entries(&object.meta).find(|entry| entry.0 == index && entry.1 == value)?;
            Some((object, entry))
        });
        let (first, wanted) = first.unzip();
        let rest = candidates.filter(move |object| entries(&object.meta).any(|entry| Some(entry) == wanted));
        first.into_iter().chain(rest)
    }

    /// Looks up ascending keys. Siblings are usually adjacent in their table, and then need no search.
    fn get_each<'a>(&'a self, keys: impl Iterator<Item = &'a Key>) -> impl Iterator<Item = &'a Arc<Object>> {
        let mut following: Option<Iter<'a, Arc<Object>>> = None;
        keys.filter_map(move |key| {
            let adjacent = following.as_mut().and_then(Iterator::next).filter(|object| object.key == *key);
            if adjacent.is_some() {
                return adjacent;
            }
            following = self.tables.get(&key.resource)?.iter_from(&key.object);
            following.as_mut()?.next()
        })
    }

    /// Objects that name this uid as an owner.
    pub fn by_owner<'a>(&'a self, uid: &str) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        self.by_index(OWNER_INDEX, uid)
    }

    /// The object with this uid.
    pub fn by_uid(&self, uid: &str) -> Option<&Arc<Object>> {
        self.by_index(UID_INDEX, uid).next()
    }
}
