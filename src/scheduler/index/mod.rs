//! What nodes offer and what is taken of it, kept from changes.

mod census;
mod domains;
mod nodes;
mod pods;
mod services;
mod terms;
mod topology;

pub use census::{Census, Crowd, Question};
pub use domains::{DomainCache, Domains};
pub use nodes::{NodeFacts, NodeId, NodeInfo, Nodes};
pub use pods::{Placed, Pods};
pub use services::Services;
pub use terms::{HeldTerms, Wish};
pub use topology::{DomainId, Topology};

use crate::demand::Demand;
use crate::devices::Inventory;
use crate::news::{AllNews, News};
use crate::pending::Pending;
use crate::supply::CAPACITIES;
use census::Censuses;
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use raftsman_controllers::{Key, objects, panics, pods as state_of};
use raftsman_state::{Change, Object, Resource, View};
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, LazyLock};

/// `storage.k8s.io/v1 CSINode`.
pub static CSI_NODES: LazyLock<Resource> = LazyLock::new(|| Resource::from("storage.k8s.io/csinodes"));

/// The index. Whatever takes or frees room does it here, whether it is written yet or not.
#[derive(Default)]
pub struct Index {
    /// The snapshot that it has caught up with, for what is looked up rarely.
    pub view: View,
    /// Nodes.
    pub nodes: Nodes,
    /// Pods that have one.
    pub pods: Pods,
    /// What these want of others.
    pub terms: HeldTerms,
    /// Services by their pods.
    pub services: Services,
    /// Which nodes count for which constraint.
    pub domains: DomainCache,
    /// Devices, and which of them are taken.
    pub(crate) devices: Inventory,
    censuses: Censuses,
    /// Pods that wait for room on a node, by its name.
    nominees: HashMap<Arc<str>, Vec<Arc<Demand>>>,
    nominated: HashMap<Key, Arc<str>>,
    /// Pods that count on a node before they are bound to it; true: until they are tried again.
    assumed: HashMap<Key, bool>,
    doomed: Vec<Key>,
    /// What decisions have let go of, for those that wait.
    freed: Vec<News>,
    revision: u64,
    synced: bool,
}

impl Index {
    /// Catches up with a View: by changes, or from scratch where history does not reach back. What the last plan took is
    /// forgotten: a View shows what became of it.
    pub fn sync(&mut self, view: &View, pending: &mut Pending) -> AllNews {
        let mut news = AllNews::default();
        // First: terms are read by the namespaces of a View.
        self.view = view.clone();
        for key in std::mem::take(&mut self.doomed) {
            self.pods.doom(&key, false);
        }
        let written: Vec<Key> = self.assumed.extract_if(|_, stays| !*stays).map(|(key, _)| key).collect();
        let (bound, others): (HashSet<Key>, HashSet<Key>) =
            written.into_iter().partition(|key| self.is_as_assumed(key));
        let taken: Vec<(Arc<Demand>, NodeId)> = others.iter().filter_map(|key| self.displace(key)).collect();
        for key in &bound {
            pending.remove(key);
            self.forget_nomination(key);
            self.pods.settle(key).into_iter().for_each(|pod| news.push(News::PodPlaced(pod)));
        }
        if view.revision() != self.revision || !self.synced {
            self.follow(view, &bound, pending, &mut news);
        }
        for (pod, node) in taken {
            if self.pods.find(&pod.key).is_none() {
                news.push(News::PodLeft { pod, node: Some(node) });
            }
        }
        std::mem::take(&mut self.freed).into_iter().for_each(|freed| news.push(freed));
        self.devices.sync(view, &mut news);
        self.nodes.arrange();
        news
    }

    /// A pod is where it was assumed to be, and nothing else is new about it: it need not be read again.
    fn is_as_assumed(&self, key: &Key) -> bool {
        let (Some(held), Some(object)) = (self.pods.find(key), self.view.get(key)) else { return false };
        let (meta, known) = (&object.meta, &held.demand.meta);
        let node = self.nodes.get(held.node).map(|node| &*node.name);
        meta.uid == known.uid
            && !meta.deleting
            && meta.labels == known.labels
            && meta.field("spec.nodeName") == node
            && meta.field("status.phase") == Some("Pending")
    }

    /// Takes up what has changed; of the pods that are `bound` where they were assumed to be, all is known.
    fn follow(&mut self, view: &View, bound: &HashSet<Key>, pending: &mut Pending, news: &mut AllNews) {
        let after = self.revision;
        let behind = !self.synced || view.revision() < after;
        (self.revision, self.synced) = (view.revision(), true);
        let followed = [&objects::NODES, &objects::SERVICES, &objects::PODS].map(|all| view.changes_after(all, after));
        let [Ok(nodes), Ok(services), Ok(pods)] = followed else {
            return self.rebuild(view, pending, news);
        };
        if behind {
            return self.rebuild(view, pending, news);
        }
        for change in nodes.chain(services).chain(pods).filter(|change| !bound.contains(change.key())) {
            self.read(change.key(), |index| index.change(change, pending, news));
        }
        let told = [
            &objects::CLAIMS,
            &objects::VOLUMES,
            &objects::STORAGE_CLASSES,
            &*CSI_NODES,
            &*CAPACITIES,
            &objects::NAMESPACES,
        ];
        for resource in told {
            let Ok(changes) = view.changes_after(resource, after) else {
                self.censuses.clear();
                news.push(News::Anything);
                continue;
            };
            for change in changes {
                let key = change.key();
                news.push(match key.resource {
                    ref claims if *claims == *objects::CLAIMS => News::Claim(key.clone()),
                    ref namespaces if *namespaces == *objects::NAMESPACES => {
                        self.censuses.clear();
                        News::Namespace
                    }
                    _ => News::Volume,
                });
            }
        }
    }

    fn rebuild(&mut self, view: &View, pending: &mut Pending, news: &mut AllNews) {
        // They know of writes that no View shows, and catch up by themselves.
        let devices = std::mem::take(&mut self.devices);
        *self = Self { view: view.clone(), devices, revision: self.revision, synced: true, ..Self::default() };
        pending.forget_missing(|key| view.get(key).is_some());
        let mut unheard = AllNews::default();
        for resource in [&objects::NODES, &objects::SERVICES, &objects::PODS] {
            for object in view.list(resource, None) {
                self.read(&object.key, |index| index.put(object, pending, &mut unheard));
            }
        }
        news.push(News::Anything);
    }

    /// One object that cannot be read keeps nobody from being scheduled.
    fn read(&mut self, key: &Key, read: impl FnOnce(&mut Self)) {
        panics::contain("default-scheduler", key, || read(self));
    }

    fn change(&mut self, change: &Change, pending: &mut Pending, news: &mut AllNews) {
        let key = change.key();
        if !change.deleted {
            self.put(&change.object, pending, news);
        } else if key.resource == *objects::NODES {
            self.remove_node(key.name(), news);
        } else if key.resource == *objects::SERVICES {
            self.services.put(key, None);
        } else {
            pending.remove(key);
            self.remove_pod(key, news);
        }
    }

    fn put(&mut self, object: &Arc<Object>, pending: &mut Pending, news: &mut AllNews) {
        if object.key.resource == *objects::NODES {
            self.put_node(object, news);
        } else if object.key.resource == *objects::SERVICES {
            let service = objects::decode::<Service>(object);
            self.services.put(&object.key, service.as_deref());
        } else {
            self.put_pod(object, pending, news);
        }
    }

    fn remove_node(&mut self, name: &str, news: &mut AllNews) {
        if let Some(before) = self.nodes.remove(name) {
            self.forget_domains();
            news.push(News::Node { before: Some(before), after: None });
        }
    }

    fn put_node(&mut self, object: &Object, news: &mut AllNews) {
        let Some(typed) = objects::decode::<Node>(object) else {
            return;
        };
        if object.meta.deleting {
            return self.remove_node(object.key.name(), news);
        }
        let facts = NodeFacts::of(object.key.name(), &typed);
        let before = self.nodes.put(facts);
        let after = self.nodes.find(object.key.name()).map(NodeInfo::facts);
        if let (Some(before), Some(after)) = (&before, &after)
            && before.same_but_for_images(after)
        {
            return;
        }
        let stays = matches!((&before, &after),
            (Some(before), Some(after)) if before.labels == after.labels && before.taints == after.taints);
        if !stays {
            self.forget_domains();
        }
        news.push(News::Node { before, after });
    }

    /// Another node is there, or one stands elsewhere.
    fn forget_domains(&mut self) {
        self.domains.clear();
        self.censuses.clear();
    }

    /// The domains of a label.
    pub fn topology(&self, key: &str) -> Arc<Topology> {
        self.censuses.topology(&self.nodes, key)
    }

    /// Where the pods are that something selects.
    pub fn census(&self, question: &Question<'_>) -> Arc<Census> {
        self.censuses.get(question, &self.nodes, &self.pods, &self.view)
    }

    fn remove_pod(&mut self, key: &Key, news: &mut AllNews) {
        self.assumed.remove(key);
        self.withdraw(key);
        if let Some((pod, node)) = self.displace(key) {
            news.push(News::PodLeft { pod, node: Some(node) });
        }
    }

    fn put_pod(&mut self, object: &Arc<Object>, pending: &mut Pending, news: &mut AllNews) {
        let Some(pod) = objects::decode::<Pod>(object) else {
            return;
        };
        let key = &object.key;
        if state_of::is_terminal(&pod) {
            pending.remove(key);
            return self.remove_pod(key, news);
        }
        let Some(node) = state_of::node_name(&pod) else {
            return self.queue(object, &pod, pending, news);
        };
        pending.remove(key);
        self.forget_nomination(key);
        self.assumed.remove(key);
        // Most changes of a placed pod are of its status.
        let is_there = |held: &Placed| self.nodes.get(held.node).is_some_and(|place| *place.name == *node);
        if self.pods.find(key).is_some_and(|held| held.demand.is(object, &pod) && is_there(held)) {
            return;
        }
        let demand = Arc::new(Demand::placed(object, &pod));
        let before = self.displace(key);
        let node = self.place(demand.clone(), node);
        news.push(match before {
            Some((before, _)) => News::PodChanged { before, after: demand, node },
            None => News::PodPlaced(demand),
        });
    }

    /// A pod without a node.
    fn queue(&mut self, object: &Arc<Object>, pod: &Pod, pending: &mut Pending, news: &mut AllNews) {
        let Some(demand) = pending.put(object, pod) else {
            return self.remove_pod(&object.key, news);
        };
        let nominated = pod.status.as_ref().and_then(|status| status.nominated_node_name.as_deref());
        match nominated.filter(|node| !node.is_empty()) {
            Some(node) => self.nominate(&demand, node),
            None => self.withdraw(&object.key),
        }
    }

    /// Its key must have no place yet.
    fn place(&mut self, demand: Arc<Demand>, node: &str) -> NodeId {
        let node = self.nodes.place(node);
        let id = self.pods.insert(demand.clone(), node);
        self.terms.count(&demand, node, 1);
        self.censuses.count(&demand, node, 1, &self.view);
        self.nodes.take(node, id, &demand);
        node
    }

    fn displace(&mut self, key: &Key) -> Option<(Arc<Demand>, NodeId)> {
        let (id, held) = self.pods.remove(key)?;
        self.terms.count(&held.demand, held.node, -1);
        self.censuses.count(&held.demand, held.node, -1, &self.view);
        self.nodes.free(held.node, id, &held.demand);
        Some((held.demand, held.node))
    }

    /// Counts a pod on a node before its binding is written. `stays`: for as long as it waits for something else there.
    pub fn assume(&mut self, demand: &Arc<Demand>, node: &str, stays: bool) {
        self.forget_nomination(&demand.key);
        self.displace(&demand.key);
        self.place(demand.clone(), node);
        self.assumed.insert(demand.key.clone(), stays);
    }

    /// A pod is tried again: it does not stand in its own way. Gives where it was counted.
    pub fn release(&mut self, key: &Key) -> Option<(Arc<Demand>, NodeId)> {
        self.assumed.remove(key)?;
        self.displace(key)
    }

    /// A pod was tried again that had been counted on a node: others may have the room if it is not there any more.
    pub fn released(&mut self, (pod, node): (Arc<Demand>, NodeId)) {
        if self.pods.find(&pod.key).is_none_or(|held| held.node != node) {
            self.freed.push(News::PodLeft { pod, node: Some(node) });
        }
    }

    /// These pods make room: their end is about to be written.
    pub fn doom(&mut self, key: &Key) {
        self.pods.doom(key, true);
        self.doomed.push(key.clone());
    }

    /// All of these.
    pub fn doomed(&self) -> impl Iterator<Item = &Arc<Demand>> {
        self.doomed.iter().filter_map(|key| self.pods.find(key)).map(|placed| &placed.demand)
    }

    /// A pod waits for room on a node that others are to leave.
    pub fn nominate(&mut self, demand: &Arc<Demand>, node: &str) {
        self.forget_nomination(&demand.key);
        let node: Arc<str> = node.into();
        self.nominated.insert(demand.key.clone(), node.clone());
        self.nominees.entry(node).or_default().push(demand.clone());
    }

    /// The node that a pod waits for.
    pub fn nomination(&self, key: &Key) -> Option<&Arc<str>> {
        self.nominated.get(key)
    }

    /// Pods that wait for room on a node.
    pub fn nominees(&self, node: &str) -> &[Arc<Demand>] {
        if self.nominees.is_empty() {
            return &[];
        }
        self.nominees.get(node).map(Vec::as_slice).unwrap_or_default()
    }

    fn forget_nomination(&mut self, key: &Key) -> Option<Arc<Demand>> {
        let node = self.nominated.remove(key)?;
        let nominees = self.nominees.get_mut(&node)?;
        let at = nominees.iter().position(|demand| demand.key == *key)?;
        let demand = nominees.swap_remove(at);
        if nominees.is_empty() {
            self.nominees.remove(&node);
        }
        Some(demand)
    }

    /// A pod does not wait for its node any more: others may have the room.
    pub fn withdraw(&mut self, key: &Key) {
        let node = self.nominated.get(key).and_then(|name| Some(self.nodes.find(name)?.id));
        if let Some(pod) = self.forget_nomination(key) {
            self.freed.push(News::PodLeft { pod, node });
        }
    }
}

#[cfg(test)]
#[path = "index_tests.rs"]
mod tests;
