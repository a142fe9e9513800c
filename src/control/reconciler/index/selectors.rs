//! Finds the objects whose selectors match a pod, such as Services or potential owners, without scanning its namespace.
//! A namespace is indexed when it is first queried. [`super::LabelIndex`] answers the opposite question.

use parking_lot::Mutex;
use raftsman_apimachinery::selector::{Operator, Requirement, Selector};
use raftsman_state::{Key, Meta, Object, Resource, View};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Extracts an object's pod selector; `None` selects no pods.
type SelectorFn = fn(&Object) -> Option<Selector>;

pub struct SelectorIndex {
    resource: Resource,
    selector_of: SelectorFn,
    state: Mutex<IndexState>,
}

#[derive(Default)]
struct IndexState {
    /// The index includes all changes up to this revision.
    revision: u64,
    /// Only namespaces that have objects of the resource.
    namespaces: HashMap<String, NamespaceSelectors>,
}

/// The objects with a selector in one namespace.
#[derive(Default)]
pub struct NamespaceSelectors {
    /// Each selector, and the `In` requirement under which it is indexed.
    selectors: HashMap<Key, (Selector, Option<Requirement>)>,
    /// By the key of that requirement, then by each of its values.
    by_label: HashMap<String, HashMap<String, BTreeSet<Key>>>,
    /// Selectors without an `In` requirement.
    others: BTreeSet<Key>,
}

impl NamespaceSelectors {
    /// Indexes a selector under its least used requirement, because many selectors may share a label.
    pub fn insert(&mut self, key: &Key, selector: Selector) {
        let usage = |requirement: &&Requirement| -> usize {
            let values = self.by_label.get(&requirement.key);
            requirement.values.iter().filter_map(|value| values?.get(value)).map(BTreeSet::len).sum()
        };
        let candidates = selector.requirements().iter().filter(|requirement| requirement.operator == Operator::In);
        let requirement = candidates.min_by_key(usage).cloned();
        self.for_each_bucket(requirement.as_ref(), |bucket| {
            bucket.insert(key.clone());
        });
        self.selectors.insert(key.clone(), (selector, requirement));
    }

    pub fn remove(&mut self, key: &Key) {
        if let Some((_, requirement)) = self.selectors.remove(key) {
            self.for_each_bucket(requirement.as_ref(), |bucket| {
                bucket.remove(key);
            });
        }
    }

    /// Visits the buckets of a requirement, and drops those left empty.
    fn for_each_bucket(&mut self, requirement: Option<&Requirement>, mut visit: impl FnMut(&mut BTreeSet<Key>)) {
        let Some(requirement) = requirement else {
            return visit(&mut self.others);
        };

        let values = self.by_label.entry(requirement.key.clone()).or_default();
        for value in &requirement.values {
            let bucket = values.entry(value.clone()).or_default();
            visit(bucket);
            if bucket.is_empty() {
                values.remove(value);
            }
        }

        if values.is_empty() {
            self.by_label.remove(&requirement.key);
        }
    }

    /// The objects that may select a pod.
    fn candidates<'a>(&'a self, pod: &'a Meta) -> impl Iterator<Item = &'a Key> {
        let buckets = pod.labels.iter().filter_map(|(label, value)| self.by_label.get(&**label)?.get(&**value));
        buckets.chain([&self.others]).flatten()
    }

    /// The objects that select a pod.
    pub fn selecting<'a>(&'a self, pod: &'a Meta) -> impl Iterator<Item = &'a Key> {
        self.candidates(pod).filter(move |key| {
            self.selectors.get(key).is_some_and(|(selector, _)| selector.matches(|label| pod.label(label)))
        })
    }

    pub fn is_empty(&self) -> bool {
        self.selectors.is_empty()
    }
}

impl SelectorIndex {
    pub fn new(resource: &Resource, selector_of: SelectorFn) -> Self {
        Self { resource: resource.clone(), selector_of, state: Mutex::default() }
    }

    pub fn resource(&self) -> &Resource {
        &self.resource
    }

    /// The objects that select any of these pods, in the newest View that any caller has passed.
    pub fn selecting<'a>(&self, view: &View, pods: impl Iterator<Item = &'a Arc<Object>>) -> Vec<Key> {
        self.selecting_labels(view, pods.map(|pod| (pod.key.namespace(), &*pod.meta)))
    }

    /// Like [`Self::selecting`], given the namespace and the metadata of each pod.
    pub fn selecting_labels<'a>(&self, view: &View, pods: impl Iterator<Item = (&'a str, &'a Meta)>) -> Vec<Key> {
        let mut state = self.state.lock();
        self.catch_up(&mut state, view);

        let mut all = BTreeSet::new();
        for (namespace, pod) in pods {
            let mut loaded = None;
            if !state.namespaces.contains_key(namespace) {
                loaded = self.load(view, namespace);
            }

            // A namespace that is indexed from an older View would lack the changes since.
            if let Some(selectors) = loaded.take_if(|_| view.revision() == state.revision) {
                state.namespaces.insert(namespace.to_owned(), selectors);
            }
            if let Some(selectors) = loaded.as_ref().or(state.namespaces.get(namespace)) {
                all.extend(selectors.selecting(pod).cloned());
            }
        }

        all.into_iter().collect()
    }

    /// `None` if the namespace has no objects of the resource.
    fn load(&self, view: &View, namespace: &str) -> Option<NamespaceSelectors> {
        let mut loaded: Option<NamespaceSelectors> = None;
        for object in view.list(&self.resource, Some(namespace)) {
            let selectors = loaded.get_or_insert_default();
            if let Some(selector) = (self.selector_of)(object) {
                selectors.insert(&object.key, selector);
            }
        }
        loaded
    }

    fn catch_up(&self, state: &mut IndexState, view: &View) {
        let before = state.revision;
        if view.revision() <= before {
            return;
        }

        // Taken out, so that a panic leaves no half-updated index.
        let mut namespaces = std::mem::take(&mut state.namespaces);
        state.revision = view.revision();
        let (Ok(changes), false) = (view.changes_after(&self.resource, before), namespaces.is_empty()) else {
            return;
        };

        let indexed = changes.map(|change| change.key()).filter(|key| namespaces.contains_key(key.namespace()));
        let changed: BTreeSet<&Key> = indexed.collect();
        for key in changed {
            let Some(selectors) = namespaces.get_mut(key.namespace()) else { continue };
            selectors.remove(key);
            if let Some(selector) = view.get(key).and_then(|object| (self.selector_of)(object)) {
                selectors.insert(key, selector);
            } else if view.list(&self.resource, Some(key.namespace())).next().is_none() {
                namespaces.remove(key.namespace());
            }
        }

        state.namespaces = namespaces;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::{BUDGETS, PODS};
    use crate::selector::matches;
    use crate::testing::Cluster;
    use proptest::prelude::*;
    use raftsman_apimachinery::value::At;
    use serde_json::{Value, json};

    fn selector_of(budget: &Object) -> Option<Selector> {
        Selector::from_json(serde_json::from_slice::<Value>(&budget.json()).ok()?.at("spec.selector")).ok()
    }

    fn selector(app: usize, form: usize) -> Value {
        let expression = |operator: &str, values: &[usize]| {
            let values: Vec<String> = values.iter().map(usize::to_string).collect();
            json!({"matchExpressions": [{"key": "app", "operator": operator, "values": values}]})
        };
        match form {
            0 => json!({"matchLabels": {"app": app.to_string()}}),
            1 => json!({"matchLabels": {"app": app.to_string(), "tier": "1"}}),
            2 => expression("In", &[app, 2]),
            3 => expression("NotIn", &[app]),
            4 => json!({}),
            _ => Value::Null,
        }
    }

    #[test]
    fn a_label_that_all_selectors_share_does_not_make_them_candidates() {
        let mut selectors = NamespaceSelectors::default();
        for number in 0..100 {
            let selector = Selector::parse(&format!("app=shop,tier={number}")).unwrap();
            selectors.insert(&Key::new(&BUDGETS, "x", &number.to_string()), selector);
        }
        let metadata = json!({"name": "p", "namespace": "x", "labels": {"app": "shop", "tier": "7"}});
        let pod = Cluster::default().put(json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata}));
        assert_eq!(selectors.candidates(&pod.meta).count(), 2);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
        /// After any sequence of changes, the index agrees with a full scan.
        #[test]
        fn index_matches_a_full_scan(steps in prop::collection::vec((0..4_usize, 0..5_usize, 0..3_usize, 0..6_usize), 1..40)) {
            let mut cluster = Cluster::default();
            let index = SelectorIndex::new(&BUDGETS, selector_of);
            let fits = |budget: &Object, pod: &Object| selector_of(budget).is_some_and(|selector| matches(&selector, pod));

            for (operation, number, app, form) in steps {
                let name = number.to_string();
                let labels = json!({"app": app.to_string(), "tier": (form % 2).to_string()});
                match operation {
                    0 => cluster.remove(&Key::new(&PODS, "x", &name)),
                    1 => cluster.remove(&Key::new(&BUDGETS, "x", &name)),
                    2 => {
                        cluster.put(json!({
                            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "x", "labels": labels},
                        }));
                    }
                    _ => {
                        cluster.put(json!({
                            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name, "namespace": "x"},
                            "spec": {"selector": selector(app, form)},
                        }));
                    }
                }

                let view = cluster.view();
                if let Some(pod) = view.get(&Key::new(&PODS, "x", &name)) {
                    let all = view.list(&BUDGETS, None).filter(|budget| fits(budget, pod));
                    prop_assert_eq!(index.selecting(&view, std::iter::once(pod)), all.map(|budget| budget.key.clone()).collect::<Vec<_>>());
                }
            }

            (0..5).for_each(|number| cluster.remove(&Key::new(&BUDGETS, "x", &number.to_string())));
            index.selecting(&cluster.view(), std::iter::empty());
            prop_assert!(index.state.lock().namespaces.is_empty(), "the index keeps state for deleted selectors");
        }
    }
}
