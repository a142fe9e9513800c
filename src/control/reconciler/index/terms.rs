//! Finds objects by terms that a controller derives from them, without scanning their table.
//!
//! The View's own index is stored with each object, so an entry that a release adds is missing from all older objects.
//! This one is built in memory when it is first queried, and then follows the table's history.

use super::{Aggregate, EntriesFn, TableIndex};
use raftsman_state::{Key, Object, Resource, View};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

pub struct TermIndex(TableIndex<KeysByTerm>);

#[derive(Default)]
struct KeysByTerm(HashMap<String, BTreeSet<Key>>);

impl TermIndex {
    /// `terms_of` returns the terms under which an object is found.
    pub fn new(resource: &Resource, terms_of: EntriesFn<String>) -> Self {
        Self(TableIndex::new(resource, terms_of))
    }

    /// The objects of this View that have the term, in key order. A View that lacks a change which another caller's had
    /// is scanned, so callers on different threads should not share an index.
    pub fn find<'a>(&self, view: &'a View, term: &str) -> Vec<&'a Arc<Object>> {
        self.0.read(view, |all| all.0.get(term).into_iter().flatten().filter_map(|key| view.get(key)).collect())
    }

    /// Whether [`Self::find`] would return any object.
    pub fn contains(&self, view: &View, term: &str) -> bool {
        self.0.read(view, |all| all.0.contains_key(term))
    }
}

impl Aggregate for KeysByTerm {
    type Entry = String;

    fn insert(&mut self, key: &Key, term: &String) {
        self.0.entry(term.clone()).or_default().insert(key.clone());
    }

    fn remove(&mut self, key: &Key, term: &String) {
        let Some(keys) = self.0.get_mut(term) else { return };

        keys.remove(key);
        if keys.is_empty() {
            self.0.remove(term);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::PODS;
    use crate::testing::Cluster;
    use proptest::prelude::*;
    use serde_json::{Value, json};
    use std::cell::Cell;

    thread_local! {
        static OBJECTS_READ: Cell<usize> = const { Cell::new(0) };
    }

    fn label_values(object: &Object) -> Vec<String> {
        OBJECTS_READ.set(OBJECTS_READ.get() + 1);
        object.meta.labels.iter().map(|(_, value)| value.to_string()).collect()
    }

    fn pod(number: usize, app: usize, tier: usize) -> Value {
        let labels = json!({"app": app.to_string(), "tier": tier.to_string()});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": number.to_string(), "namespace": "x", "labels": labels}})
    }

    #[test]
    fn only_changed_objects_are_read_again() {
        let mut cluster = Cluster::default();
        let index = TermIndex::new(&PODS, label_values);
        (0..50).for_each(|number| drop(cluster.put(pod(number, 0, 0))));
        assert_eq!(index.find(&cluster.view(), "0").len(), 50);

        OBJECTS_READ.set(0);
        cluster.put(pod(7, 2, 2));
        cluster.put(pod(7, 1, 1));
        assert_eq!(["0", "1", "2"].map(|term| index.find(&cluster.view(), term).len()), [49, 1, 0]);
        assert_eq!(OBJECTS_READ.get(), 1);

        cluster.put(pod(8, 1, 1));
        cluster.remove(&Key::new(&PODS, "x", "9"));
        cluster.compact(&PODS);
        assert_eq!(["0", "1"].map(|term| index.find(&cluster.view(), term).len()), [47, 2]);
        assert_eq!(OBJECTS_READ.get(), 2, "after a compaction");
    }

    proptest! {
        #[test]
        fn index_matches_a_scan_of_any_view(steps in prop::collection::vec((0..6_usize, 0..5_usize, 0..3_usize, 0..3_usize), 1..60)) {
            let mut cluster = Cluster::default();
            let index = TermIndex::new(&PODS, label_values);
            let mut views = Vec::new();

            for (operation, number, app, tier) in steps {
                views.push(cluster.view());
                match operation {
                    0 => cluster.remove(&Key::new(&PODS, "x", &number.to_string())),
                    1 | 2 => {
                        cluster.put(pod(number, app, tier));
                    }
                    3 => cluster.compact(&PODS),
                    _ => {
                        let view = &views[(views.len() - 1).saturating_sub(tier)];
                        let term = app.to_string();
                        let all: Vec<_> = view.list(&PODS, None).filter(|pod| label_values(pod).contains(&term)).collect();
                        prop_assert_eq!(index.contains(view, &term), !all.is_empty());
                        prop_assert_eq!(index.find(view, &term), all);
                    }
                }
            }
        }
    }
}
