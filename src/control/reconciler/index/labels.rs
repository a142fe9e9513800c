//! Finds the objects that a selector matches without scanning their namespace. Only the namespaces and label keys that
//! have been queried are indexed, so a new leader builds nothing in advance.

use crate::objects::{POD_ORPHAN, PODS};
use crate::selector::matches;
use parking_lot::Mutex;
use raftsman_apimachinery::selector::{Operator, Requirement, Selector};
use raftsman_state::{Change, Key, Object, Resource, View};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Most label keys that are indexed in one namespace. Beyond that, the namespace's index starts over.
const MAX_LABEL_KEYS: usize = 64;

/// The names of objects by the value of one label.
type NamesByValue = HashMap<String, BTreeSet<Arc<str>>>;

pub struct LabelIndex {
    scope: Scope,
    state: Mutex<IndexState>,
}

/// The objects that an index covers.
enum Scope {
    All(Resource),
    OrphanedPods,
}

impl Scope {
    fn resource(&self) -> &Resource {
        match self {
            Self::All(resource) => resource,
            Self::OrphanedPods => &PODS,
        }
    }

    fn includes(&self, object: &Object) -> bool {
        matches!(self, Self::All(_)) || object.meta.controller().is_none()
    }

    /// Sorted by name.
    fn list<'a>(&self, view: &'a View, namespace: &str) -> Box<dyn Iterator<Item = &'a Arc<Object>> + 'a> {
        match self {
            Self::All(resource) => Box::new(view.list(resource, Some(namespace))),
            Self::OrphanedPods => Box::new(view.by_index(POD_ORPHAN, namespace)),
        }
    }
}

#[derive(Default)]
struct IndexState {
    /// The index includes all changes up to this revision.
    revision: u64,
    /// By namespace, then by label key.
    namespaces: HashMap<String, HashMap<String, NamesByValue>>,
    #[cfg(any(test, feature = "testing"))]
    scans: usize,
}

impl LabelIndex {
    pub fn new(resource: &Resource) -> Self {
        Self { scope: Scope::All(resource.clone()), state: Mutex::default() }
    }

    /// An index of only the pods that have no controller.
    pub fn orphaned_pods() -> Self {
        Self { scope: Scope::OrphanedPods, state: Mutex::default() }
    }

    /// The objects of a namespace that a selector matches, sorted by name. If another caller has passed a newer View,
    /// objects that were deleted, relabelled or adopted in it may be missing.
    pub fn select<'a>(&self, view: &'a View, namespace: &str, selector: &Selector) -> Vec<&'a Arc<Object>> {
        let Some(first) = self.scope.list(view, namespace).next() else {
            return Vec::new();
        };
        let Some(names) = self.candidates(view, namespace, selector) else {
            return self.scope.list(view, namespace).filter(|object| matches(selector, object)).collect();
        };

        let mut key: Key = first.key.clone();
        let objects = names.into_iter().filter_map(|name| {
            key.object.name = name;
            view.get(&key)
        });
        objects.filter(|object| self.scope.includes(object) && matches(selector, object)).collect()
    }

    /// How often a namespace was read to index a label.
    #[cfg(any(test, feature = "testing"))]
    pub fn scans(&self) -> usize {
        self.state.lock().scans
    }

    /// The sorted names that meet the narrowest `In` requirement; `None` if the index cannot answer.
    fn candidates(&self, view: &View, namespace: &str, selector: &Selector) -> Option<Vec<Arc<str>>> {
        let requirements = || selector.requirements().iter().filter(|required| required.operator == Operator::In);

        let mut state = self.state.lock();
        state.catch_up(view, &self.scope);
        // A label that is indexed from an older View would lack the changes since.
        if view.revision() == state.revision {
            for required in requirements().take(MAX_LABEL_KEYS) {
                state.index_label(view, &self.scope, namespace, &required.key);
            }
        }

        let labels = state.namespaces.get(namespace)?;
        let indexed = requirements().filter_map(|required| Some(buckets(labels.get(&required.key)?, required)));
        let narrowest = indexed.min_by_key(|buckets| buckets.iter().map(|names| names.len()).sum::<usize>())?;
        let mut names: Vec<Arc<str>> = narrowest.into_iter().flatten().cloned().collect();
        names.sort_unstable();
        Some(names)
    }
}

fn buckets<'a>(names: &'a NamesByValue, required: &Requirement) -> Vec<&'a BTreeSet<Arc<str>>> {
    required.values.iter().filter_map(|value| names.get(value)).collect()
}

fn insert(names: &mut NamesByValue, label: &str, object: &Object) {
    if let Some(value) = object.meta.label(label) {
        names.entry(value.to_owned()).or_default().insert(object.key.object.name.clone());
    }
}

fn remove(names: &mut NamesByValue, label: &str, object: &Object) {
    if let Some(value) = object.meta.label(label)
        && let Some(bucket) = names.get_mut(value)
    {
        bucket.remove(object.key.name());
        if bucket.is_empty() {
            names.remove(value);
        }
    }
}

impl IndexState {
    fn catch_up(&mut self, view: &View, scope: &Scope) {
        if view.revision() <= self.revision {
            return;
        }
        if !self.namespaces.is_empty() {
            match view.changes_after(scope.resource(), self.revision) {
                Ok(changes) => changes.for_each(|change| self.apply(view, scope, change)),
                Err(_) => self.namespaces.clear(),
            }
        }
        self.revision = view.revision();
    }

    fn apply(&mut self, view: &View, scope: &Scope, change: &Change) {
        let before = change.previous.as_deref().filter(|old| scope.includes(old));
        let after = Some(&*change.object).filter(|new| !change.deleted && scope.includes(new));
        if before.map(|old| &old.meta.labels) == after.map(|new| &new.meta.labels) {
            return;
        }

        let key = change.key();
        let Some(labels) = self.namespaces.get_mut(key.namespace()) else {
            return;
        };

        for (label, names) in labels {
            if let Some(old) = before {
                remove(names, label, old);
            }
            if let Some(new) = after {
                insert(names, label, new);
            }
        }

        if after.is_none() && scope.list(view, key.namespace()).next().is_none() {
            self.namespaces.remove(key.namespace());
        }
    }

    fn index_label(&mut self, view: &View, scope: &Scope, namespace: &str, label: &str) {
        if self.namespaces.get(namespace).is_some_and(|labels| labels.contains_key(label)) {
            return;
        }

        #[cfg(any(test, feature = "testing"))]
        {
            self.scans += 1;
        }
        let mut names = NamesByValue::new();
        scope.list(view, namespace).for_each(|object| insert(&mut names, label, object));

        let labels = self.namespaces.entry(namespace.to_owned()).or_default();
        if labels.len() >= MAX_LABEL_KEYS {
            labels.clear();
        }
        labels.insert(label.to_owned(), names);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    fn pod(number: usize, app: usize, tier: usize) -> Value {
        let labels = json!({"app": app.to_string(), "tier": tier.to_string()});
        let metadata = json!({"name": number.to_string(), "namespace": "x", "labels": labels});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata})
    }

    #[test]
    fn a_namespace_is_scanned_once_per_label_and_the_narrowest_label_is_used() {
        let mut cluster = Cluster::default();
        let index = LabelIndex::new(&PODS);
        for number in 0..50 {
            cluster.put(pod(number, 0, number));
            let selector = Selector::parse(&format!("app=0,tier={number}")).unwrap();
            assert_eq!(index.candidates(&cluster.view(), "x", &selector).unwrap().len(), 1);
        }
        assert_eq!(index.state.lock().scans, 2);
    }

    #[test]
    fn an_older_view_does_not_hide_later_objects() {
        let mut cluster = Cluster::default();
        let index = LabelIndex::new(&PODS);
        let [app, tier] = ["app=0", "tier=0"].map(|text| Selector::parse(text).unwrap());
        cluster.put(pod(0, 0, 0));
        let old = cluster.view();
        cluster.put(pod(1, 0, 0));
        let new = cluster.view();
        let queries = [(&new, &app), (&old, &app), (&old, &tier), (&new, &tier)];
        assert_eq!(queries.map(|(view, selector)| index.select(view, "x", selector).len()), [2, 1, 1, 2]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
        #[test]
        fn index_matches_a_full_scan(steps in prop::collection::vec((0..3_usize, 0..5_usize, 0..3_usize, 0..4_usize), 1..60)) {
            let mut cluster = Cluster::default();
            let index = LabelIndex::new(&PODS);
            let selectors = ["app=1", "app=1,tier=1", "app in (0,2)", "app!=1"].map(|text| Selector::parse(text).unwrap());

            for (operation, number, app, form) in steps {
                match operation {
                    0 => cluster.remove(&Key::new(&PODS, "x", &number.to_string())),
                    1 => {
                        cluster.put(pod(number, app, form % 2));
                    }
                    _ => {
                        let view = cluster.view();
                        let selector = &selectors[form];
                        let all: Vec<_> = view.list(&PODS, None).filter(|pod| matches(selector, pod)).collect();
                        prop_assert_eq!(index.select(&view, "x", selector), all);
                    }
                }
            }

            (0..5).for_each(|number| cluster.remove(&Key::new(&PODS, "x", &number.to_string())));
            let mut state = index.state.lock();
            state.catch_up(&cluster.view(), &index.scope);
            prop_assert!(state.namespaces.is_empty(), "the index keeps state for an empty namespace");
        }

        #[test]
        fn orphans_match_a_full_scan(steps in prop::collection::vec((0..8_usize, 0..5_usize, 0..3_usize, 0..4_usize), 1..80)) {
            let mut cluster = Cluster::default();
            let index = LabelIndex::orphaned_pods();
            let selectors = ["app=1", "app=1,tier=1", "app in (0,2)", "app!=1"].map(|text| Selector::parse(text).unwrap());

            for (operation, number, app, form) in steps {
                let mut pod = pod(number, app, form % 2);
                match operation {
                    0 => cluster.remove(&Key::new(&PODS, "x", &number.to_string())),
                    1 | 2 => {
                        cluster.put(pod);
                    }
                    3 | 4 => {
                        pod["metadata"]["ownerReferences"] = json!([{"uid": "owner", "controller": operation == 3}]);
                        cluster.put(pod);
                    }
                    5 if form == 0 => cluster.compact(&PODS),
                    _ => {
                        let view = cluster.view();
                        let selector = &selectors[form];
                        let orphans = view.list(&PODS, None).filter(|pod| pod.meta.controller().is_none());
                        let all: Vec<_> = orphans.filter(|pod| matches(selector, pod)).collect();
                        prop_assert_eq!(index.select(&view, "x", selector), all);
                    }
                }
            }
        }
    }
}
