//! Objects that a plan finds by name. Most Services and Secrets of a cluster have nothing to do with the gateway.

use crate::plan::cache::{NamespacedName, Objects, in_namespace};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::hash::BuildHasher as _;
use std::sync::Arc;

/// Objects of one kind that record every lookup, also of a name that does not exist.
///
/// A plan is a function of what it reads, so a change to an object that it did not look up cannot alter it. Recording
/// the lookups here spares planners from declaring their references, and from forgetting one.
#[derive(Debug)]
pub struct Referenced<T> {
    objects: Objects<T>,
    /// Hashes, so that references to missing objects take little memory. A collision costs a needless plan.
    lookups: Mutex<HashSet<u64>>,
}

#[derive(Hash)]
enum Lookup<'a> {
    Object(&'a NamespacedName),
    Namespace(&'a str),
}

impl<T> Default for Referenced<T> {
    fn default() -> Self {
        Objects::new().into()
    }
}

impl<T> From<Objects<T>> for Referenced<T> {
    fn from(objects: Objects<T>) -> Self {
        Self { objects, lookups: Mutex::default() }
    }
}

impl<T> Referenced<T> {
    pub fn get(&self, name: &NamespacedName) -> Option<&Arc<T>> {
        self.record(Lookup::Object(name));
        self.objects.get(name)
    }

    pub fn contains_key(&self, name: &NamespacedName) -> bool {
        self.get(name).is_some()
    }

    pub fn in_namespace(&self, namespace: &str) -> impl Iterator<Item = (&NamespacedName, &Arc<T>)> {
        self.record(Lookup::Namespace(namespace));
        in_namespace(&self.objects, namespace)
    }

    /// A planner may use this only for facts whose every change requests a plan.
    pub fn unrecorded(&self) -> &Objects<T> {
        &self.objects
    }

    pub fn objects_mut(&mut self) -> &mut Objects<T> {
        &mut self.objects
    }

    /// Whether the name was looked up since [`Self::forget_lookups`].
    pub fn was_read(&self, name: &NamespacedName) -> bool {
        let lookups = self.lookups.lock();
        let covering = [Lookup::Object(name), Lookup::Namespace(&name.namespace)];

        covering.iter().any(|lookup| lookups.contains(&lookups.hasher().hash_one(lookup)))
    }

    pub fn forget_lookups(&mut self) {
        self.lookups.get_mut().clear();
    }

    fn record(&self, lookup: Lookup<'_>) {
        let mut lookups = self.lookups.lock();
        let hash = lookups.hasher().hash_one(lookup);
        lookups.insert(hash);
    }
}
