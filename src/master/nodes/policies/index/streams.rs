//! Tracks node streams and the pending updates of each.

use super::{Change, Index, Name, NamespaceEntry, StreamState};
use crate::policies::update::{Item, PolicyUpdates};
use bytes::Bytes;
use std::collections::BTreeSet;

impl Index {
    /// Registers a node's stream, with the node's full state pending.
    pub fn join(&mut self, id: u64, node: &str) {
        let on_node = self.namespaces.iter().filter(|(_, ns)| ns.nodes.contains_key(node));
        let changed = on_node.flat_map(|(namespace, _)| self.namespace_items(namespace)).collect();
        self.streams.insert(id, StreamState { node: node.to_owned(), changed, sent: BTreeSet::new() });
        self.nodes.entry(node.to_owned()).or_default().insert(id);
    }

    /// Registers and wakes the streams of an index that has sent them nothing.
    pub fn adopt_streams(&mut self, other: Self) {
        for (id, stream) in other.streams {
            self.join(id, &stream.node);
            self.woken.insert(id);
        }
    }

    /// Unregisters a stream.
    pub fn leave(&mut self, id: u64) {
        let Some(stream) = self.streams.remove(&id) else { return };
        self.woken.remove(&id);
        if let Some(ids) = self.nodes.get_mut(&stream.node) {
            ids.remove(&id);
            if ids.is_empty() {
                self.nodes.remove(&stream.node);
            }
        }
    }

    /// Whether no stream is registered.
    pub fn is_idle(&self) -> bool {
        self.streams.is_empty()
    }

    /// The streams for which something has changed since the last call.
    pub fn take_woken(&mut self) -> BTreeSet<u64> {
        std::mem::take(&mut self.woken)
    }

    /// Returns a stream's updates since the last call.
    pub fn take_updates(&mut self, id: u64) -> PolicyUpdates {
        let mut updates = PolicyUpdates::default();
        let Some(mut stream) = self.streams.remove(&id) else { return updates };

        for item in std::mem::take(&mut stream.changed) {
            match self.json(&item, &stream.node) {
                Some(json) => {
                    updates.puts.push(item.to_update(json));
                    stream.sent.insert(item);
                }
                None if stream.sent.remove(&item) => updates.deletes.push(item.to_update(Bytes::new())),
                None => {}
            }
        }

        updates.deletes.reverse();
        self.streams.insert(id, stream);
        updates
    }

    /// Returns the item's JSON, or `None` if it does not exist or the node does not need it.
    fn json(&mut self, item: &Item, node: &str) -> Option<Bytes> {
        let has_pods_on_node = |ns: &NamespaceEntry| ns.nodes.contains_key(node);
        match item {
            Item::Policy { namespace, name } => {
                let ns = self.namespaces.get(namespace).filter(|ns| has_pods_on_node(ns))?;
                Some(ns.policies.get(name)?.json.clone())
            }
            Item::Addresses { set, chunks, chunk } => {
                let entry = self.sets.get_mut(set).filter(|set| set.addresses.chunk_count() == *chunks)?;
                entry.users.keys().find(|namespace| self.namespaces.get(*namespace).is_some_and(has_pods_on_node))?;
                entry.addresses.encode_chunk(set, *chunk)
            }
        }
    }

    /// Returns all items needed by nodes that run pods of this namespace.
    pub(super) fn namespace_items(&self, namespace: &Name) -> Vec<Item> {
        let policies = self.namespaces.get(namespace).into_iter().flat_map(|ns| &ns.policies);
        let mut all = Vec::new();
        for (name, entry) in policies {
            all.push(Item::Policy { namespace: namespace.clone(), name: name.clone() });
            all.extend(entry.sets.iter().filter_map(|name| Some(self.sets.get(name)?.items(name))).flatten());
        }
        all
    }

    /// Marks items as changed for the nodes that run pods of this namespace.
    pub(super) fn mark_changed(&mut self, namespace: &str, items: &[Item]) {
        let Some(ns) = self.namespaces.get(namespace) else { return };
        for id in ns.nodes.keys().filter_map(|node| self.nodes.get(node)).flatten() {
            if let Some(stream) = self.streams.get_mut(id) {
                stream.changed.extend(items.iter().cloned());
                self.woken.insert(*id);
            }
        }
    }

    /// Increments or decrements the number of a namespace's pods on a node.
    pub(super) fn update_pod_count(&mut self, namespace: &Name, node: Option<String>, change: Change) {
        let (Some(node), Some(ns)) = (node, self.namespaces.get_mut(namespace)) else { return };

        let pods = ns.nodes.entry(node.clone()).or_default();
        let before = *pods;
        *pods = match change {
            Change::Add => before.saturating_add(1),
            Change::Remove => before.saturating_sub(1),
        };
        let first = before == 0 && change == Change::Add;
        let last = *pods == 0;
        if last {
            ns.nodes.remove(&node);
        }

        if !first && !last {
            return;
        }

        let all = self.namespace_items(namespace);
        for id in self.nodes.get(&node).into_iter().flatten().filter(|_| !all.is_empty()) {
            if let Some(stream) = self.streams.get_mut(id) {
                stream.changed.extend(all.iter().cloned());
                self.woken.insert(*id);
            }
        }
    }
}
