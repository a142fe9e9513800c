//! Counts of matching pods per topology domain, updated incrementally instead of recomputed for every pod.

use super::domains::Domains;
use super::nodes::{NodeId, Nodes};
use super::pods::Pods;
use super::terms::{pod_buckets, term_bucket};
use super::topology::{DomainId, Topology};
use crate::PodInfo;
use crate::term::Term;
use parking_lot::Mutex;
use raftsman_state::View;
use rustc_hash::FxHashMap;
use std::collections::HashMap;
use std::sync::Arc;

const CACHE_CAPACITY: usize = 4096;

/// Pod count per topology domain. Empty domains are omitted.
#[derive(Debug, Clone)]
pub struct DomainCounts {
    pub topology: Arc<Topology>,
    pods: FxHashMap<DomainId, i64>,
}

impl DomainCounts {
    pub fn empty(topology: Arc<Topology>) -> Self {
        Self { topology, pods: FxHashMap::default() }
    }

    /// Adds `delta` pods to the node's domain.
    pub fn add(&mut self, node: NodeId, delta: i64) {
        if let Some(domain) = self.topology.domain_of(node) {
            let count = self.pods.entry(domain).or_default();
            *count += delta;
            if *count <= 0 {
                self.pods.remove(&domain);
            }
        }
    }

    pub fn get(&self, domain: DomainId) -> i64 {
        self.pods.get(&domain).copied().unwrap_or(0)
    }

    /// Whether the node's domain has any pods.
    pub fn has_pods_near(&self, node: NodeId) -> bool {
        !self.pods.is_empty() && self.topology.domain_of(node).is_some_and(|domain| self.pods.contains_key(&domain))
    }

    /// The non-empty domains and their counts.
    pub fn iter(&self) -> impl Iterator<Item = (DomainId, i64)> {
        self.pods.iter().map(|(domain, count)| (*domain, *count))
    }

    pub fn is_empty(&self) -> bool {
        self.pods.is_empty()
    }

    /// The number of non-empty domains.
    pub fn len(&self) -> usize {
        self.pods.len()
    }
}

#[derive(Debug, Clone, Copy)]
pub struct PodCountQuery<'a> {
    /// Counts the pods that match all of these. Their topology keys are ignored in favour of `key`.
    pub terms: &'a [Term],
    /// The topology key.
    pub key: &'a str,
    /// Use topology spread semantics: an empty selector matches nothing, and terminating pods are skipped.
    pub for_spreading: bool,
    /// Count only pods on these nodes.
    pub nodes: Option<&'a Arc<Domains>>,
}

/// The result of a [`PodCountQuery`].
#[derive(Debug, Clone)]
pub struct PodCount {
    pub counts: DomainCounts,
    terms: Vec<Term>,
    key: String,
    for_spreading: bool,
    nodes: Option<Arc<Domains>>,
}

impl PodCount {
    fn new(query: &PodCountQuery<'_>, topology: Arc<Topology>, pods: &Pods, view: &View) -> Self {
        let PodCountQuery { terms, key, for_spreading, nodes } = *query;
        let terms = terms.to_vec();
        let nodes = nodes.cloned();
        let mut entry =
            Self { counts: DomainCounts::empty(topology), terms, key: key.to_owned(), for_spreading, nodes };

        let first = query.terms.first().filter(|_| !entry.selects_nothing());
        for other in first.into_iter().flat_map(|first| pods.matching_term(first, view)) {
            if entry.matches(&other.info, view) {
                entry.add(other.node, 1);
            }
        }

        entry
    }

    fn is_for(&self, query: &PodCountQuery<'_>) -> bool {
        let same = match (&self.nodes, query.nodes) {
            (Some(own), Some(requested)) => Arc::ptr_eq(own, requested),
            (own, requested) => own.is_none() && requested.is_none(),
        };
        same && self.key == query.key && self.for_spreading == query.for_spreading && self.terms == query.terms
    }

    fn selects_nothing(&self) -> bool {
        let everything = |term: &Term| term.selector.as_ref().is_some_and(|selector| selector.is_everything());
        self.for_spreading && self.terms.iter().any(everything)
    }

    pub fn matches(&self, pod: &PodInfo, view: &View) -> bool {
        let is_terminating = self.for_spreading && (pod.meta.deleting || pod.is_replaced);
        !is_terminating && !self.selects_nothing() && self.terms.iter().all(|term| term.selects(pod, view))
    }

    /// Adds `delta` pods on a node, if the node is eligible.
    pub fn add(&mut self, node: NodeId, delta: i64) {
        if self.nodes.as_ref().is_none_or(|nodes| nodes.contains(node)) {
            self.counts.add(node, delta);
        }
    }
}

#[derive(Default)]
struct Entries {
    /// Keyed by a bucket that all matching pods belong to.
    buckets: FxHashMap<u64, Vec<Arc<PodCount>>>,
    count: usize,
}

/// The results of all queries since the last node change.
#[derive(Default)]
pub struct PodCountCache {
    topologies: Mutex<HashMap<String, Arc<Topology>>>,
    entries: Mutex<Entries>,
}

impl PodCountCache {
    /// Called when nodes or namespaces change.
    pub fn clear(&mut self) {
        self.topologies.get_mut().clear();
        *self.entries.get_mut() = Entries::default();
    }

    /// The topology domains of a node label.
    pub fn topology(&self, nodes: &Nodes, key: &str) -> Arc<Topology> {
        let mut cache = self.topologies.lock();
        if let Some(topology) = cache.get(key) {
            return topology.clone();
        }
        let topology = Arc::new(Topology::new(nodes, key));
        // Topology keys come from pod specs, so the cache needs a bound.
        if cache.len() >= CACHE_CAPACITY {
            cache.clear();
        }
        cache.insert(key.to_owned(), topology.clone());
        topology
    }

    pub fn get(&self, query: &PodCountQuery<'_>, nodes: &Nodes, pods: &Pods, view: &View) -> Arc<PodCount> {
        let bucket = query.terms.first().map_or(0, term_bucket);
        let lookup =
            |entries: &Entries| entries.buckets.get(&bucket)?.iter().find(|entry| entry.is_for(query)).cloned();
        if let Some(entry) = lookup(&self.entries.lock()) {
            return entry;
        }

        let entry = Arc::new(PodCount::new(query, self.topology(nodes, query.key), pods, view));
        let mut entries = self.entries.lock();
        if entries.count >= CACHE_CAPACITY {
            *entries = Entries::default();
        }
        entries.count += 1;
        entries.buckets.entry(bucket).or_default().push(entry.clone());

        entry
    }

    /// Adds (1) or removes (-1) a pod in all cached counts.
    pub fn update(&mut self, pod: &PodInfo, node: NodeId, delta: i64, view: &View) {
        let entries = self.entries.get_mut();
        if entries.count == 0 {
            return;
        }
        for bucket in [pod.key.namespace(), ""].into_iter().flat_map(|namespace| pod_buckets(pod, namespace)) {
            for entry in entries.buckets.get_mut(&bucket).into_iter().flatten() {
                if entry.matches(pod, view) {
                    Arc::make_mut(entry).add(node, delta);
                }
            }
        }
    }
}
