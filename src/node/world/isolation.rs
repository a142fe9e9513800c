//! Network policies of this node's pods, and the addresses that they are about.

use super::Name;
use raftsman_api::isolation::{Addresses, Rules};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// What the masters told, and what of it nobody has looked at.
#[derive(Debug, Default)]
pub struct Isolations {
    policies: BTreeMap<Name, Rules>,
    addresses: BTreeMap<String, Arc<Addresses>>,
    unsettled: Unsettled,
}

/// What changed.
#[derive(Debug, Default)]
pub struct Unsettled {
    /// Pods themselves.
    pub pods: BTreeSet<Name>,
    /// Policies, each with all that it has said meanwhile: pods that none of it selects are as they were.
    pub policies: BTreeMap<Name, Vec<Rules>>,
    /// Addresses, as they were told.
    pub addresses: BTreeSet<String>,
}

impl Unsettled {
    /// What the changed policies of a namespace say and said.
    pub fn rules(&self, namespace: &str) -> impl Iterator<Item = &Rules> {
        within(&self.policies, namespace).flatten()
    }

    fn touch_policy(&mut self, name: &Name, rules: &Rules) {
        let said = self.policies.entry(name.clone()).or_default();
        if !said.contains(rules) {
            said.push(rules.clone());
        }
    }
}

fn within<'a, T>(all: &'a BTreeMap<Name, T>, namespace: &str) -> impl Iterator<Item = &'a T> {
    let start = Bound::Included((namespace.to_owned(), String::new()));
    let from_there = all.range::<Name, _>((start, Bound::Unbounded));
    from_there.take_while(move |((of, _), _)| of == namespace).map(|(_, value)| value)
}

impl Isolations {
    /// The policies of a namespace.
    pub fn policies(&self, namespace: &str) -> impl Iterator<Item = &Rules> {
        within(&self.policies, namespace)
    }

    /// Addresses, by the name that they were told under.
    pub fn addresses(&self) -> &BTreeMap<String, Arc<Addresses>> {
        &self.addresses
    }

    pub(super) fn touch_pod(&mut self, name: &Name) {
        self.unsettled.pods.insert(name.clone());
    }

    pub(super) fn put_policy(&mut self, name: &Name, rules: Rules) {
        self.delete_policy(name);
        self.unsettled.touch_policy(name, &rules);
        self.policies.insert(name.clone(), rules);
    }

    pub(super) fn delete_policy(&mut self, name: &Name) -> bool {
        self.policies.remove(name).inspect(|rules| self.unsettled.touch_policy(name, rules)).is_some()
    }

    pub(super) fn put_addresses(&mut self, name: &str, addresses: Addresses) {
        self.unsettled.addresses.insert(name.to_owned());
        self.addresses.insert(name.to_owned(), Arc::new(addresses));
    }

    pub(super) fn delete_addresses(&mut self, name: &str) -> bool {
        self.unsettled.addresses.insert(name.to_owned());
        self.addresses.remove(name).is_some()
    }

    pub(super) fn take(&mut self) -> Unsettled {
        std::mem::take(&mut self.unsettled)
    }
}
