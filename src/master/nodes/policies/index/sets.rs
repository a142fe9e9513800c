//! Maintains the address sets that policies reference, and their member pods.

use super::{Change, Index, Name, NamespaceEntry, ScopeEntry, SetEntry};
use crate::policies::addresses::{Member, SetChange};
use crate::policies::facts::{PodFacts, label};
use crate::policies::selection::{Scope, Selection};
use crate::policies::selector_index::SelectorIndex;
use crate::policies::update::{Item, chunk_items};
use std::collections::BTreeSet;

impl SetEntry {
    pub(super) fn items(&self, name: &Name) -> Vec<Item> {
        chunk_items(name, self.addresses.chunk_count())
    }
}

impl Index {
    /// Recomputes the sets that a pod belongs to.
    pub(super) fn update_pod_sets(&mut self, namespace: &Name, name: &Name) {
        let Some(ns) = self.namespaces.get(namespace) else { return };
        let Some(entry) = ns.pods.get(name) else { return };
        let facts = entry.facts.clone();
        let before = entry.sets.clone();

        let groups = ns.scopes.iter().filter_map(|scope| self.scopes.get(scope));
        let candidates = groups.flat_map(|group| group.sets.candidates(&facts.labels));
        let selects = |set: &&Name| {
            let set = self.sets.get(*set);
            set.is_some_and(|set| set.selection.pods.matches(|key| label(&facts.labels, key)))
        };
        let now: BTreeSet<Name> = candidates.filter(selects).cloned().collect();

        for set in before.difference(&now) {
            self.update_membership(set, namespace, name, &facts, Change::Remove);
        }
        for set in now.difference(&before) {
            self.update_membership(set, namespace, name, &facts, Change::Add);
        }

        if let Some(entry) = self.namespaces.get_mut(namespace).and_then(|ns| ns.pods.get_mut(name)) {
            entry.sets = now;
        }
    }

    /// Adds a pod's addresses to a set, or removes them.
    pub(super) fn update_membership(
        &mut self,
        name: &Name,
        namespace: &Name,
        pod: &Name,
        facts: &PodFacts,
        change: Change,
    ) {
        let Some(set) = self.sets.get_mut(name) else { return };

        let pod = (namespace.clone(), pod.clone());
        match change {
            Change::Add => set.pods.insert(pod),
            Change::Remove => set.pods.remove(&pod),
        };

        let mut changed = Vec::new();
        for member in members(&set.selection, facts) {
            let set_change = match change {
                Change::Add => set.addresses.add(member),
                Change::Remove => set.addresses.remove(member),
            };
            let chunks = set.addresses.chunk_count();
            match set_change {
                SetChange::Nothing => {}
                SetChange::Chunk(chunk) => changed.push(Item::Addresses { set: name.clone(), chunks, chunk }),
                SetChange::All(before) => {
                    changed.extend(chunk_items(name, before));
                    changed.extend(chunk_items(name, chunks));
                }
            }
        }

        let users: Vec<Name> = set.users.keys().filter(|_| !changed.is_empty()).cloned().collect();
        users.iter().for_each(|namespace| self.mark_changed(namespace, &changed));
    }

    /// Adds a reference to the set from a policy in `namespace`.
    pub(super) fn acquire_set(&mut self, namespace: &Name, name: &Name, selection: Selection) {
        if !self.sets.contains_key(name) {
            self.create_set(name, selection);
        }
        let Some(set) = self.sets.get_mut(name) else { return };
        let policies = set.users.entry(namespace.clone()).or_default();
        *policies = policies.saturating_add(1);
        if *policies == 1 {
            let items = set.items(name);
            self.mark_changed(namespace, &items);
        }
    }

    fn create_set(&mut self, name: &Name, selection: Selection) {
        let scope = selection.scope.name();
        if !self.scopes.contains_key(&scope) {
            self.create_scope(&scope, &selection.scope);
        }

        let Some(group) = self.scopes.get_mut(&scope) else { return };
        group.sets.add(&selection.pods, name);
        let namespaces = group.namespaces.clone();

        let (addresses, pods, users) = Default::default();
        let selector = selection.pods.clone();
        self.sets.insert(name.clone(), SetEntry { selection, scope, addresses, pods, users });

        for namespace in namespaces {
            let Some(ns) = self.namespaces.get_mut(&namespace) else { continue };
            let mut selected_pods = Vec::new();
            for (pod, entry) in &mut ns.pods {
                if selector.matches(|key| label(&entry.facts.labels, key)) {
                    entry.sets.insert(name.clone());
                    selected_pods.push((pod.clone(), entry.facts.clone()));
                }
            }

            for (pod, facts) in &selected_pods {
                self.update_membership(name, &namespace, pod, facts, Change::Add);
            }
        }
    }

    fn create_scope(&mut self, name: &Name, scope: &Scope) {
        let mut group = ScopeEntry { selector: None, namespaces: BTreeSet::new(), sets: SelectorIndex::default() };
        match scope {
            Scope::One(namespace) => {
                group.namespaces.insert(self.intern_namespace(namespace));
            }
            Scope::Labelled(selector) => {
                let matches = |ns: &NamespaceEntry| {
                    let labels = ns.labels.as_ref();
                    labels.is_some_and(|labels| selector.matches(|key| label(labels, key)))
                };
                let selected = self.namespaces.iter().filter(|(_, ns)| matches(ns));
                group.namespaces.extend(selected.map(|(namespace, _)| namespace.clone()));
                group.selector = Some(selector.clone());
            }
        }

        for namespace in &group.namespaces {
            if let Some(ns) = self.namespaces.get_mut(namespace) {
                ns.scopes.insert(name.clone());
            }
        }

        self.scopes.insert(name.clone(), group);
    }

    /// Drops a reference to the set from a policy in `namespace`.
    pub(super) fn release_set(&mut self, namespace: &Name, name: &Name) {
        let Some(set) = self.sets.get_mut(name) else { return };
        let Some(policies) = set.users.get_mut(namespace) else { return };
        *policies = policies.saturating_sub(1);
        if *policies > 0 {
            return;
        }

        set.users.remove(namespace);
        let items = set.items(name);
        let unused = set.users.is_empty();
        self.mark_changed(namespace, &items);

        let Some(set) = unused.then(|| self.sets.remove(name)).flatten() else { return };
        for (namespace, pod) in &set.pods {
            if let Some(entry) = self.namespaces.get_mut(namespace).and_then(|ns| ns.pods.get_mut(pod)) {
                entry.sets.remove(name);
            }
        }

        let Some(group) = self.scopes.get_mut(&set.scope) else { return };
        group.sets.remove(&set.selection.pods, name);
        if group.sets.is_empty() {
            for namespace in self.scopes.remove(&set.scope).into_iter().flat_map(|group| group.namespaces) {
                if let Some(ns) = self.namespaces.get_mut(&namespace) {
                    ns.scopes.remove(&set.scope);
                }
            }
        }
    }
}

/// Returns the members that a pod contributes to the selection's set.
fn members(selection: &Selection, pod: &PodFacts) -> Vec<Member> {
    let ips = || pod.addresses.iter().copied();
    match &selection.port {
        None => ips().map(|ip| (ip, None)).collect(),
        Some((protocol, name)) => {
            let named =
                pod.ports.iter().filter(|(port_name, port_protocol, _)| port_name == name && port_protocol == protocol);
            named.flat_map(|(_, protocol, port)| ips().map(|ip| (ip, Some((*protocol, *port))))).collect()
        }
    }
}
