//! Builds a state from its stored changes. The sorted trees of the tables and the reverse index are built once,
//! bottom-up, instead of being searched and edited for each change.

use crate::history::History;
use crate::index::ReverseIndex;
use crate::{Change, Key, Object, Resource, State, Table};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The current objects of one namespace, by name. A namespace is sorted on its own, within the CPU's cache.
type Namespace = HashMap<Arc<str>, Arc<Object>>;

/// Loads stored changes with the same result as installing them one by one, at a lower cost for each.
pub struct Loader {
    state: State,
    tables: BTreeMap<Resource, UnsortedTable>,
}

struct UnsortedTable {
    namespaces: BTreeMap<Arc<str>, Namespace>,
    history: History,
}

impl UnsortedTable {
    /// Like [`Table::put`].
    fn put(&mut self, mut object: Object) -> (Arc<Object>, Option<Arc<Object>>) {
        let namespace = self.namespaces.entry(object.key.object.namespace.clone()).or_default();

        match namespace.entry(object.key.object.name.clone()) {
            Entry::Occupied(mut current) => {
                object.share_with(current.get());
                let object = Arc::new(object);
                (object.clone(), Some(current.insert(object)))
            }
            Entry::Vacant(slot) => (slot.insert(Arc::new(object)).clone(), None),
        }
    }

    fn remove(&mut self, key: &Key) -> Option<Arc<Object>> {
        self.namespaces.get_mut(key.namespace())?.remove(key.name())
    }
}

impl Loader {
    /// `state` is empty, as from [`State::restored`].
    pub fn new(state: State) -> Self {
        Self { state, tables: BTreeMap::new() }
    }

    /// Adds one stored change: an object, or `None` for a deletion. Revisions must ascend.
    pub fn add(&mut self, key: &Key, revision: u64, object: Option<Object>) {
        let State { view, interner, compressor, .. } = &mut self.state;
        let deleted = object.is_none();

        let (table, object, previous) = match object {
            Some(mut object) => {
                let table = self.tables.entry(key.resource.clone()).or_insert_with(|| UnsortedTable {
                    namespaces: BTreeMap::new(),
                    history: History::starting_at(view.floor(&key.resource)),
                });

                object.key = interner.intern_key(key);
                let (object, previous) = table.put(object);
                (table, object, previous)
            }
            None => {
                let Some(table) = self.tables.get_mut(&key.resource) else { return };
                let Some(previous) = table.remove(key) else { return };
                (table, Arc::new(previous.with_revision(revision)), Some(previous))
            }
        };

        // Compress at once, so that the next object reuses the memory of the plain JSON. Faulting in new pages for it
        // would cost half as much as compressing it.
        compressor.compress(&object);

        view.revision = view.revision.max(revision);
        if revision > table.history.floor() {
            table.history.push(Arc::new(Change { revision, object, previous, deleted }));
        }
    }

    /// Returns the state with all changes added.
    pub fn finish(mut self) -> State {
        let view = &mut self.state.view;

        for (resource, UnsortedTable { namespaces, history }) in self.tables {
            let mut sorted = Vec::with_capacity(namespaces.values().map(HashMap::len).sum());

            for namespace in namespaces.into_values() {
                let mut objects: Vec<(Arc<str>, Arc<Object>)> = namespace.into_iter().collect();
                objects.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));

                let bytes: u64 = objects.iter().map(|(_, object)| object.footprint()).sum();
                view.object_bytes += bytes;
                if let Some((_, first)) = objects.first() {
                    view.namespace_sizes.resize(&first.key, 0, bytes);
                }

                sorted.extend(objects.into_iter().map(|(_, object)| object));
            }

            Arc::make_mut(&mut view.retired).remove(&resource);
            Arc::make_mut(&mut view.tables).insert(resource, Arc::new(Table::from_sorted(sorted, history)));
        }

        view.index = ReverseIndex::from_objects(view.tables().flat_map(|(_, table)| table.list(None, None)));
        self.state
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::persistent::EDITS;
    use crate::{Body, Meta};
    use proptest::prelude::*;

    const RESOURCES: [&str; 2] = ["pods", "secrets"];
    const NODES: u8 = 3;

    /// An object with a uid, and twice the same index entry. Most are long enough to be compressed.
    fn object(key: &Key, revision: u64, node: u8) -> Object {
        let index = vec![("node".into(), node.to_string().into()); 2];
        let meta = Meta { uid: key.to_string().into(), index, ..Meta::default() };
        let json =
            format!(r#"{{"resourceVersion":"","uid":"{key}","x":"{}"}}"#, "x".repeat(revision as usize % 7 * 99));

        Object::new(key.clone(), Arc::new(meta), &Body::spliced(json, 20).unwrap(), revision)
    }

    /// An empty state in which only pods have a floor of their own.
    fn restored(base_floor: u64, pod_floor: u64) -> State {
        State::restored(0, 1, 0, base_floor, [(Resource::from("pods"), pod_floor)], BTreeMap::new())
    }

    fn describe(state: &State) -> Vec<String> {
        let content = |object: &Object| format!("{:?} {:?}", object.meta, object.json());
        let view = state.view();
        let mut lines = vec![format!("{} {} {:?}", view.revision(), view.object_bytes(), view.retired.keys())];
        for (resource, table) in view.tables() {
            lines.push(format!("{resource} {} {}", table.floor(), table.newest_revision()));
            for object in table.list(None, None) {
                lines.push(format!("{object:?} {:?} {:?}", view.get(&object.key), view.by_uid(&object.meta.uid)));
            }
            lines.extend(table.list(None, None).map(|object| content(object)));

            lines.push(format!("{} {}", table.history_len(), table.history_bytes()));
            for change in table.changes_after(table.floor()).unwrap() {
                lines.push(format!(
                    "{change:?} {} {:?}",
                    content(&change.object),
                    change.previous.as_deref().map(content)
                ));
            }
        }
        for namespace in ["0", "1", "2"] {
            let objects = view.tables().flat_map(|(_, table)| table.list(Some(namespace), None));
            assert_eq!(view.namespace_bytes(namespace), objects.map(|object| object.footprint()).sum::<u64>());
        }
        for node in (0..NODES).map(|node| node.to_string()) {
            lines.push(format!("{:?}", view.by_index("node", &node).collect::<Vec<_>>()));
            lines.push(view.index.candidates("node", &node).count().to_string());
        }
        lines
    }

    proptest! {
        #[test]
        fn result_equals_loading_one_by_one(
            changes in prop::collection::vec(
                (0..2usize, 0..3u8, 0..20u8, prop::option::weighted(0.8, 0..NODES)),
                0..200,
            ),
            floors in (0..220u64, 0..220u64),
        ) {
            let mut expected = restored(floors.0, floors.1);
            let mut loader = Loader::new(restored(floors.0, floors.1));

            for (revision, (resource, namespace, name, node)) in (1u64..).zip(changes) {
                let key = Key::new(&Resource::from(RESOURCES[resource]), &namespace.to_string(), &name.to_string());
                expected.load(&key, revision, node.map(|node| object(&key, revision, node)));
                loader.add(&key, revision, node.map(|node| object(&key, revision, node)));
            }

            prop_assert_eq!(describe(&loader.finish()), describe(&expected));
        }
    }

    #[test]
    fn tree_edits_do_not_depend_on_the_number_of_objects() {
        let edits = |objects: u64| {
            let mut loader = Loader::new(restored(0, objects));
            let before = EDITS.get();
            for revision in 1..=objects + 10 {
                let key = Key::new(&Resource::from("pods"), "default", &revision.to_string());
                loader.add(&key, revision, Some(object(&key, revision, 0)));
            }

            let view = loader.finish().view();
            assert_eq!(view.by_index("node", "0").count() as u64, objects + 10);
            assert_eq!(view.changes_after(&Resource::from("pods"), objects).unwrap().count(), 10);
            EDITS.get() - before
        };

        let few = edits(10);
        assert!(few < 10, "a change in the history needs no edit either");
        assert_eq!(edits(5_000), few);
    }
}
