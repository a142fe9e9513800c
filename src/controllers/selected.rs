//! Which pods the objects of a kind select (Services, disruption budgets), kept from changes: neither a pod's change nor a plan
//! goes through a namespace.

use crate::Key;
use crate::objects::PODS;
use crate::selector::matches;
use parking_lot::Mutex;
use raftsman_api::selector::{Operator, Selector};
use raftsman_state::{Object, Resource, View};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// What an object selects pods by; `None`: it selects none.
type Selects = fn(&Object) -> Option<Selector>;

/// The objects of a resource and their pods. It only ever moves on to newer Views, whoever brings them.
pub(crate) struct Selected {
    selects: Selects,
    known: Mutex<Known>,
}

struct Known {
    resource: Resource,
    selects: Selects,
    /// Everything up to this revision is in it.
    revision: u64,
    selections: HashMap<Key, Selection>,
    namespaces: HashMap<String, Askers>,
}

struct Selection {
    selector: Selector,
    pods: BTreeSet<Key>,
}

/// Who selects in a namespace.
#[derive(Default)]
struct Askers {
    /// By the first label of which they ask for certain values, and by each of these.
    by_label: HashMap<String, HashMap<String, BTreeSet<Key>>>,
    /// Those that ask for none.
    others: BTreeSet<Key>,
}

impl Askers {
    /// Visits the sets in which the owner of a selector stands. Those that are left empty go.
    fn each_place(&mut self, selector: &Selector, mut visit: impl FnMut(&mut BTreeSet<Key>)) {
        let Some(asked) = selector.requirements().iter().find(|asked| asked.operator == Operator::In) else {
            return visit(&mut self.others);
        };
        let values = self.by_label.entry(asked.key.clone()).or_default();
        for value in &asked.values {
            let place = values.entry(value.clone()).or_default();
            visit(place);
            if place.is_empty() {
                values.remove(value);
            }
        }
        if values.is_empty() {
            self.by_label.remove(&asked.key);
        }
    }
}

impl Selected {
    pub fn new(resource: &Resource, selects: Selects) -> Self {
        let (selections, namespaces) = (HashMap::new(), HashMap::new());
        let known = Known { resource: resource.clone(), selects, revision: 0, selections, namespaces };
        Self { selects, known: Mutex::new(known) }
    }

    /// The pods that an object selects, in order.
    pub fn pods(&self, view: &View, key: &Key) -> Vec<Arc<Object>> {
        let Some(selector) = view.get(key).and_then(|object| (self.selects)(object)) else { return Vec::new() };
        let mut known = self.known.lock();
        known.catch_up(view);
        match known.selections.get(key).filter(|selection| selection.selector == selector) {
            Some(selection) => selection.pods.iter().filter_map(|pod| view.get(pod).cloned()).collect(),
            // This View is older than what is known.
            None => {
                drop(known);
                view.list(&PODS, Some(key.namespace())).filter(|pod| matches(&selector, pod)).cloned().collect()
            }
        }
    }

    /// The objects that select one of these states of a pod.
    pub fn by<'a>(&self, view: &View, pod: impl Iterator<Item = &'a Arc<Object>>) -> Vec<Key> {
        let mut known = self.known.lock();
        known.catch_up(view);
        let all: BTreeSet<&Key> = pod.flat_map(|pod| known.selecting(pod)).collect();
        all.into_iter().cloned().collect()
    }
}

impl Known {
    fn catch_up(&mut self, view: &View) {
        let (before, now) = (self.revision, view.revision());
        if now <= before {
            return;
        }
        self.revision = now;
        let (askers, pods) = (view.changes_after(&self.resource, before), view.changes_after(&PODS, before));
        let (Ok(askers), Ok(pods), true) = (askers, pods, before > 0) else {
            return self.begin(view);
        };
        for change in askers {
            self.take(view, change.key());
        }
        for change in pods {
            let (key, pod) = (change.key(), view.get(change.key()));
            let concerned: BTreeSet<Key> =
                change.previous.iter().chain([&change.object]).flat_map(|pod| self.selecting(pod)).cloned().collect();
            for asker in concerned {
                let Some(selection) = self.selections.get_mut(&asker) else { continue };
                if pod.is_some_and(|pod| matches(&selection.selector, pod)) {
                    selection.pods.insert(key.clone());
                } else {
                    selection.pods.remove(key);
                }
            }
        }
    }

    /// Looks at everything: when nothing is known, and when changes were compacted.
    fn begin(&mut self, view: &View) {
        (self.selections, self.namespaces) = (HashMap::new(), HashMap::new());
        for object in view.list(&self.resource, None) {
            if let Some(selector) = (self.selects)(object) {
                self.add(&object.key, selector, BTreeSet::new());
            }
        }
        for pod in view.list(&PODS, None) {
            let askers: Vec<Key> = self.selecting(pod).cloned().collect();
            for asker in askers {
                if let Some(selection) = self.selections.get_mut(&asker) {
                    selection.pods.insert(pod.key.clone());
                }
            }
        }
    }

    /// Takes up an object as it is now. Only one that selects otherwise than before goes through its namespace.
    fn take(&mut self, view: &View, key: &Key) {
        let selector = view.get(key).and_then(|object| (self.selects)(object));
        if self.selections.get(key).map(|selection| &selection.selector) == selector.as_ref() {
            return;
        }
        if let Some(old) = self.selections.remove(key)
            && let Some(askers) = self.namespaces.get_mut(key.namespace())
        {
            askers.each_place(&old.selector, |place| {
                place.remove(key);
            });
            if askers.by_label.is_empty() && askers.others.is_empty() {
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
        self.namespaces.entry(key.namespace().to_owned()).or_default().each_place(&selector, |place| {
            place.insert(key.clone());
        });
        self.selections.insert(key.clone(), Selection { selector, pods });
    }

    fn selecting<'a>(&'a self, pod: &'a Object) -> impl Iterator<Item = &'a Key> {
        let places = self.namespaces.get(pod.key.namespace()).into_iter().flat_map(|askers| {
            let labels = pod.meta.labels.iter();
            labels.filter_map(|(label, value)| askers.by_label.get(&**label)?.get(&**value)).chain([&askers.others])
        });
        places.flatten().filter(|asker| self.selections.get(asker).is_some_and(|held| matches(&held.selector, pod)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::BUDGETS;
    use crate::testing::Cluster;
    use proptest::prelude::*;
    use raftsman_api::value::At;
    use serde_json::{Value, json};

    fn selects(budget: &Object) -> Option<Selector> {
        Selector::from_json(serde_json::from_slice::<Value>(&budget.json).ok()?.at("spec.selector")).ok()
    }

    fn selector(app: usize, form: usize) -> Value {
        let asks = |operator: &str, values: &[usize]| {
            let values: Vec<String> = values.iter().map(usize::to_string).collect();
            json!({"matchExpressions": [{"key": "app", "operator": operator, "values": values}]})
        };
        match form {
            0 => json!({"matchLabels": {"app": app.to_string()}}),
            1 => json!({"matchLabels": {"app": app.to_string(), "tier": "1"}}),
            2 => asks("In", &[app, 2]),
            3 => asks("NotIn", &[app]),
            4 => json!({}),
            _ => Value::Null,
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
        /// Whatever changes, what is kept is what a look at everything finds.
        #[test]
        fn what_is_selected_follows_all_changes(steps in prop::collection::vec((0..4_usize, 0..5_usize, 0..3_usize, 0..6_usize), 1..40)) {
            let (mut cluster, selected) = (Cluster::default(), Selected::new(&BUDGETS, selects));
            let fits = |budget: &Object, pod: &Object| selects(budget).is_some_and(|selector| matches(&selector, pod));
            for (what, number, app, form) in steps {
                let (name, labels) = (number.to_string(), json!({"app": app.to_string(), "tier": (form % 2).to_string()}));
                match what {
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
                    prop_assert_eq!(selected.pods(&view, &budget.key), all);
                }
                if let Some(pod) = view.get(&Key::new(&PODS, "x", &name)) {
                    let all = view.list(&BUDGETS, None).filter(|budget| fits(budget, pod));
                    prop_assert_eq!(selected.by(&view, std::iter::once(pod)), all.map(|budget| budget.key.clone()).collect::<Vec<_>>());
                }
            }
            (0..5).for_each(|number| cluster.remove(&Key::new(&BUDGETS, "x", &number.to_string())));
            selected.by(&cluster.view(), std::iter::empty());
            prop_assert!(selected.known.lock().namespaces.is_empty(), "something is kept of selectors that are gone");
        }
    }
}
