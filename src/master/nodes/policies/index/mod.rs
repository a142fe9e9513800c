//! The NetworkPolicy index: turns changes to pods, namespaces and policies into updates for nodes.

mod sets;
mod streams;

use super::addresses::AddressSet;
use super::facts::{Labels, PodFacts, label};
use super::selection::Selection;
use super::selector_index::SelectorIndex;
use super::translate::TranslatedPolicy;
use super::update::Item;
use bytes::Bytes;
use raftsman_apimachinery::selector::Selector;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

type Name = Arc<str>;

/// Pods, namespaces and policies, and the node streams subscribed to them.
#[derive(Debug, Default)]
pub struct Index {
    namespaces: HashMap<Name, NamespaceEntry>,
    scopes: HashMap<Name, ScopeEntry>,
    sets: HashMap<Name, SetEntry>,
    streams: HashMap<u64, StreamState>,
    /// Streams by their node.
    nodes: HashMap<String, BTreeSet<u64>>,
    /// The namespaces of the orphaned pods that nodes report, by node.
    orphans: HashMap<Name, BTreeSet<String>>,
    /// Streams with new updates since the last `take_woken`.
    woken: BTreeSet<u64>,
}

#[derive(Debug, Default)]
struct NamespaceEntry {
    /// `None` if the Namespace object does not exist.
    labels: Option<Labels>,
    pods: BTreeMap<Name, PodEntry>,
    policies: BTreeMap<Name, PolicyEntry>,
    /// Number of the namespace's pods per node. A node's orphans count as one.
    nodes: HashMap<String, usize>,
    /// The scopes that include this namespace.
    scopes: BTreeSet<Name>,
}

/// A pod, and the sets that contain its addresses.
#[derive(Debug)]
struct PodEntry {
    facts: Arc<PodFacts>,
    sets: BTreeSet<Name>,
}

/// A policy as sent to nodes, and the sets that it references.
#[derive(Debug)]
struct PolicyEntry {
    json: Bytes,
    sets: BTreeSet<Name>,
}

/// The namespaces in one scope, and the pod selections within it.
#[derive(Debug)]
struct ScopeEntry {
    /// `None` for a single-namespace scope.
    selector: Option<Selector>,
    namespaces: BTreeSet<Name>,
    sets: SelectorIndex,
}

/// The addresses of a selection.
#[derive(Debug)]
struct SetEntry {
    selection: Selection,
    scope: Name,
    addresses: AddressSet,
    pods: BTreeSet<(Name, Name)>,
    /// Number of policies that reference the set, per namespace.
    users: HashMap<Name, usize>,
}

/// One node's stream.
#[derive(Debug, Default)]
struct StreamState {
    node: String,
    changed: BTreeSet<Item>,
    sent: BTreeSet<Item>,
}

impl Index {
    /// Sets a namespace's labels; `None` removes the namespace.
    pub fn set_namespace(&mut self, name: &str, labels: Option<Labels>) {
        let name = self.intern_namespace(name);
        let Some(ns) = self.namespaces.get_mut(&name).filter(|ns| ns.labels != labels) else {
            self.remove_if_empty(&name);
            return;
        };

        for (scope, group) in &mut self.scopes {
            let Some(selector) = &group.selector else { continue };
            if labels.as_ref().is_some_and(|labels| selector.matches(|key| label(labels, key))) {
                group.namespaces.insert(name.clone());
                ns.scopes.insert(scope.clone());
            } else {
                group.namespaces.remove(&name);
                ns.scopes.remove(scope);
            }
        }

        ns.labels = labels;
        let pods: Vec<Name> = ns.pods.keys().cloned().collect();
        pods.iter().for_each(|pod| self.update_pod_sets(&name, pod));

        self.remove_if_empty(&name);
    }

    /// Updates a pod; `None` if it was deleted or has no address of its own.
    pub fn set_pod(&mut self, namespace: &str, name: &str, pod: Option<PodFacts>) {
        let namespace = self.intern_namespace(namespace);
        let Some(ns) = self.namespaces.get_mut(&namespace) else { return };
        if ns.pods.get(name).map(|entry| &*entry.facts) == pod.as_ref() {
            // Most pod changes are status updates that do not affect policies.
            return self.remove_if_empty(&namespace);
        }

        let old = ns.pods.remove(name);
        let before = old.as_ref().map(|old| old.facts.clone());
        let endpoints = |pod: &PodFacts| (pod.addresses.clone(), pod.ports.clone());
        let same_endpoints =
            before.as_deref().zip(pod.as_ref()).is_some_and(|(old, new)| endpoints(old) == endpoints(new));

        let mut sets = old.map(|old| old.sets).unwrap_or_default();
        let name: Name = name.into();
        if let Some(before) = before.as_ref().filter(|_| !same_endpoints) {
            for set in std::mem::take(&mut sets) {
                self.update_membership(&set, &namespace, &name, before, Change::Remove);
            }
        }

        let nodes = [before.as_ref().map(|pod| &pod.node), pod.as_ref().map(|pod| &pod.node)].map(|node| node.cloned());
        if let (Some(pod), Some(ns)) = (pod, self.namespaces.get_mut(&namespace)) {
            ns.pods.insert(name.clone(), PodEntry { facts: Arc::new(pod), sets });
            self.update_pod_sets(&namespace, &name);
        }

        let [old_node, new_node] = nodes;
        if old_node != new_node {
            self.update_pod_count(&namespace, new_node, Change::Add);
            self.update_pod_count(&namespace, old_node, Change::Remove);
        }

        self.remove_if_empty(&namespace);
    }

    /// Sets the namespaces in which a node has orphaned pods. These get the policies, but are nobody's peers.
    pub fn set_orphans(&mut self, node: &str, namespaces: BTreeSet<String>) {
        let before = self.orphans.remove(node).unwrap_or_default();

        for name in namespaces.symmetric_difference(&before) {
            let change = if namespaces.contains(name) { Change::Add } else { Change::Remove };
            let namespace = self.intern_namespace(name);
            self.update_pod_count(&namespace, Some(node.to_owned()), change);
            self.remove_if_empty(&namespace);
        }

        if !namespaces.is_empty() {
            self.orphans.insert(node.into(), namespaces);
        }
    }

    /// Updates a policy; `None` removes it.
    pub fn set_policy(&mut self, namespace: &str, name: &str, policy: Option<TranslatedPolicy>) {
        let namespace: Name = self.intern_namespace(namespace);
        let name: Name = name.into();

        let entry = policy.map(|TranslatedPolicy { policy, selections, .. }| {
            let json = serde_json::to_vec(&policy).unwrap_or_default().into();
            let sets = selections.keys().cloned().collect();
            selections.into_iter().for_each(|(set, selection)| self.acquire_set(&namespace, &set, selection));
            PolicyEntry { json, sets }
        });

        let Some(ns) = self.namespaces.get_mut(&namespace) else { return };
        let old = match entry {
            Some(entry) => ns.policies.insert(name.clone(), entry),
            None => ns.policies.remove(&name),
        };

        for set in old.into_iter().flat_map(|old| old.sets) {
            self.release_set(&namespace, &set);
        }

        self.mark_changed(&namespace, &[Item::Policy { namespace: namespace.clone(), name }]);
        self.remove_if_empty(&namespace);
    }

    /// Returns the indexed objects that no longer exist, for a relist.
    pub fn stale_entries(&self, exists: impl Fn(Kind, &str, &str) -> bool) -> Vec<StaleEntry> {
        let mut stale_entries = Vec::new();
        for (namespace, ns) in &self.namespaces {
            let pods = ns.pods.keys().map(|name| (Kind::Pod, name.clone()));
            let policies = ns.policies.keys().map(|name| (Kind::Policy, name.clone()));
            let itself = ns.labels.iter().map(|_| (Kind::Namespace, Name::from("")));
            let all = pods.chain(policies).chain(itself).filter(|(kind, name)| !exists(*kind, namespace, name));
            stale_entries.extend(all.map(|(kind, name)| StaleEntry { kind, namespace: namespace.clone(), name }));
        }

        let nodes = self.orphans.keys().filter(|node| !exists(Kind::Node, "", node));
        stale_entries.extend(nodes.map(|node| StaleEntry {
            kind: Kind::Node,
            namespace: "".into(),
            name: node.clone(),
        }));

        stale_entries
    }

    /// Returns the interned name, adding an entry for the namespace if needed.
    fn intern_namespace(&mut self, name: &str) -> Name {
        if let Some((interned, _)) = self.namespaces.get_key_value(name) {
            return interned.clone();
        }
        let name = Name::from(name);
        self.namespaces.insert(name.clone(), NamespaceEntry::default());
        name
    }

    /// Removes a namespace's entry if nothing is left in it.
    fn remove_if_empty(&mut self, name: &Name) {
        let in_use = |ns: &NamespaceEntry| {
            ns.labels.is_some() || !ns.pods.is_empty() || !ns.policies.is_empty() || !ns.nodes.is_empty()
        };
        if self.namespaces.get(name).is_some_and(|ns| !in_use(ns)) {
            self.namespaces.remove(name);
        }
    }
}

/// Whether a pod enters or leaves a set or a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Add,
    Remove,
}

/// An indexed object that no longer exists.
#[derive(Debug)]
pub struct StaleEntry {
    pub kind: Kind,
    pub namespace: Name,
    /// Empty for the namespace itself.
    pub name: Name,
}

/// The kinds of indexed objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Namespace,
    Node,
    Pod,
    Policy,
}
