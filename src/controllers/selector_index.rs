//! An incrementally maintained index of the pods that Services or PodDisruptionBudgets select, so that neither a pod
//! change nor a plan scans a namespace.

use parking_lot::Mutex;
use raftsman_apimachinery::selector::{Operator, Selector};
use raftsman_controller::objects::PODS;
use raftsman_controller::selector::matches;
use raftsman_state::Key;
use raftsman_state::{Object, Resource, View};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Extracts an object's pod selector; `None` selects no pods.
type SelectorFn = fn(&Object) -> Option<Selector>;

/// Maps the objects of a resource to their pods. It only advances to newer Views, whichever caller passes them.
pub(crate) struct SelectorIndex {
    selector_of: SelectorFn,
    state: Mutex<IndexState>,
}

struct IndexState {
    resource: Resource,
    selector_of: SelectorFn,
    /// The index includes all changes up to this revision.
    revision: u64,
    selections: HashMap<Key, Selection>,
    namespaces: HashMap<String, NamespaceSelectors>,
}

struct Selection {
    selector: Selector,
    pods: BTreeSet<Key>,
}

/// The objects with a selector in one namespace.
#[derive(Default)]
struct NamespaceSelectors {
    /// By the key of the selector's first `In` requirement, then by each of its values.
    by_label: HashMap<String, HashMap<String, BTreeSet<Key>>>,
    /// Selectors without an `In` requirement.
    others: BTreeSet<Key>,
}

impl NamespaceSelectors {
    /// Visits the buckets in which a selector is indexed, and drops those left empty.
    fn for_each_bucket(&mut self, selector: &Selector, mut visit: impl FnMut(&mut BTreeSet<Key>)) {
        let Some(requirement) = selector.requirements().iter().find(|requirement| requirement.operator == Operator::In)
        else {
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
}

impl SelectorIndex {
    pub fn new(resource: &Resource, selector_of: SelectorFn) -> Self {
        let (selections, namespaces) = (HashMap::new(), HashMap::new());
        let state = IndexState { resource: resource.clone(), selector_of, revision: 0, selections, namespaces };
        Self { selector_of, state: Mutex::new(state) }
    }

    /// The pods that an object selects, in order.
    pub fn pods(&self, view: &View, key: &Key) -> Vec<Arc<Object>> {
        let Some(selector) = view.get(key).and_then(|object| (self.selector_of)(object)) else { return Vec::new() };
        let mut state = self.state.lock();
        state.catch_up(view);
        match state.selections.get(key).filter(|selection| selection.selector == selector) {
            Some(selection) => selection.pods.iter().filter_map(|pod| view.get(pod).cloned()).collect(),
            // The View is older than the index.
            None => {
                drop(state);
                view.list(&PODS, Some(key.namespace())).filter(|pod| matches(&selector, pod)).cloned().collect()
            }
        }
    }

    /// The objects that select any of these versions of a pod.
    pub fn selecting<'a>(&self, view: &View, pod: impl Iterator<Item = &'a Arc<Object>>) -> Vec<Key> {
        let mut state = self.state.lock();
        state.catch_up(view);
        let all: BTreeSet<&Key> = pod.flat_map(|pod| state.selecting(pod)).collect();
        all.into_iter().cloned().collect()
    }
}

impl IndexState {
    fn catch_up(&mut self, view: &View) {
        let (before, now) = (self.revision, view.revision());
        if now <= before {
            return;
        }
        self.revision = now;
        let (owners, pods) = (view.changes_after(&self.resource, before), view.changes_after(&PODS, before));
        let (Ok(owners), Ok(pods), true) = (owners, pods, before > 0) else {
            return self.rebuild(view);
        };
        for change in owners {
            self.refresh(view, change.key());
        }
        for change in pods {
            let (key, pod) = (change.key(), view.get(change.key()));
            let affected: BTreeSet<Key> =
                change.previous.iter().chain([&change.object]).flat_map(|pod| self.selecting(pod)).cloned().collect();
            for owner in affected {
                let Some(selection) = self.selections.get_mut(&owner) else { continue };
                if pod.is_some_and(|pod| matches(&selection.selector, pod)) {
                    selection.pods.insert(key.clone());
                } else {
                    selection.pods.remove(key);
                }
            }
        }
    }

    /// Rebuilds the index from a full listing: initially, and after changes were compacted.
    fn rebuild(&mut self, view: &View) {
        (self.selections, self.namespaces) = (HashMap::new(), HashMap::new());
        for object in view.list(&self.resource, None) {
            if let Some(selector) = (self.selector_of)(object) {
                self.add(&object.key, selector, BTreeSet::new());
            }
        }
        for pod in view.list(&PODS, None) {
            let owners: Vec<Key> = self.selecting(pod).cloned().collect();
            for owner in owners {
                if let Some(selection) = self.selections.get_mut(&owner) {
                    selection.pods.insert(pod.key.clone());
                }
            }
        }
    }

    /// Updates the entry of one object. Its namespace is scanned only if the selector changed.
    fn refresh(&mut self, view: &View, key: &Key) {
        let selector = view.get(key).and_then(|object| (self.selector_of)(object));
        if self.selections.get(key).map(|selection| &selection.selector) == selector.as_ref() {
            return;
        }
        if let Some(old) = self.selections.remove(key)
            && let Some(owners) = self.namespaces.get_mut(key.namespace())
        {
            owners.for_each_bucket(&old.selector, |bucket| {
                bucket.remove(key);
            });
            if owners.by_label.is_empty() && owners.others.is_empty() {
                self.namespaces.remove(key.namespace());
            }
        }
        if let Some(selector) = selector {
            let pods = view.list(&PODS, Some(key.namespace())).filter(|pod| matches(&selector, pod));
            let pods = pods.map(|pod| pod.key.clone()).collect();
            self.add(key, selector, pods);
        }
    }

    fn add(&mut self, key: &Key, selector: Selector, pods: BTreeSet<Key>) {
        self.namespaces.entry(key.namespace().to_owned()).or_default().for_each_bucket(&selector, |bucket| {
            bucket.insert(key.clone());
        });
        self.selections.insert(key.clone(), Selection { selector, pods });
    }

    fn selecting<'a>(&'a self, pod: &'a Object) -> impl Iterator<Item = &'a Key> {
        let buckets = self.namespaces.get(pod.key.namespace()).into_iter().flat_map(|owners| {
            let labels = pod.meta.labels.iter();
            labels.filter_map(|(label, value)| owners.by_label.get(&**label)?.get(&**value)).chain([&owners.others])
        });
        buckets
            .flatten()
            .filter(|owner| self.selections.get(owner).is_some_and(|selection| matches(&selection.selector, pod)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use raftsman_apimachinery::value::At;
    use raftsman_controller::objects::BUDGETS;
    use raftsman_controller::testing::Cluster;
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

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
        /// After any sequence of changes, the index agrees with a full scan.
        #[test]
        fn index_matches_a_full_scan(steps in prop::collection::vec((0..4_usize, 0..5_usize, 0..3_usize, 0..6_usize), 1..40)) {
            let (mut cluster, index) = (Cluster::default(), SelectorIndex::new(&BUDGETS, selector_of));
            let fits = |budget: &Object, pod: &Object| selector_of(budget).is_some_and(|selector| matches(&selector, pod));
            for (operation, number, app, form) in steps {
                let (name, labels) = (number.to_string(), json!({"app": app.to_string(), "tier": (form % 2).to_string()}));
                match operation {
                    0 => cluster.remove(&Key::new(&PODS, "x", &name)),
                    1 => cluster.remove(&Key::new(&BUDGETS, "x", &name)),
                    2 => drop(cluster.put(json!({
                        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "x", "labels": labels},
                    }))),
                    _ => drop(cluster.put(json!({
                        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name, "namespace": "x"},
                        "spec": {"selector": selector(app, form)},
                    }))),
                }
                let view = cluster.view();
                for budget in view.list(&BUDGETS, None) {
                    let all: Vec<_> = view.list(&PODS, None).filter(|pod| fits(budget, pod)).cloned().collect();
                    prop_assert_eq!(index.pods(&view, &budget.key), all);
                }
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
