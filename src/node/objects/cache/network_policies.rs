//! The network policies of this node's pods, and the address sets that they refer to.

use super::Name;
use raftsman_api::isolation::{AddressSetChunk, AllowRule, CompiledPolicy, TENANT_POLICY};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// The policies received from the masters, and the changes not yet processed.
#[derive(Debug, Default)]
pub struct NetworkPolicies {
    policies: BTreeMap<Name, CompiledPolicy>,
    addresses: BTreeMap<String, Arc<AddressSetChunk>>,
    changes: PolicyChanges,
}

#[derive(Debug, Default)]
pub struct PolicyChanges {
    /// Pods that changed.
    pub pods: BTreeSet<Name>,
    /// Changed policies, each with all its versions since the last call. Pods that none of them selects are unaffected.
    pub policies: BTreeMap<Name, Vec<CompiledPolicy>>,
    /// The names of changed address set chunks.
    pub addresses: BTreeSet<String>,
}

impl PolicyChanges {
    /// Returns the old and new versions of the changed policies in a namespace.
    pub fn rules(&self, namespace: &str) -> impl Iterator<Item = &CompiledPolicy> {
        in_namespace(&self.policies, namespace).flatten()
    }

    fn touch_policy(&mut self, name: &Name, rules: &CompiledPolicy) {
        let versions = self.policies.entry(name.clone()).or_default();
        if !versions.contains(rules) {
            versions.push(rules.clone());
        }
    }
}

fn in_namespace<'a, T>(all: &'a BTreeMap<Name, T>, namespace: &str) -> impl Iterator<Item = &'a T> {
    let start = Bound::Included((namespace.to_owned(), String::new()));
    let tail = all.range::<Name, _>((start, Bound::Unbounded));
    tail.take_while(move |((key_namespace, _), _)| key_namespace == namespace).map(|(_, value)| value)
}

impl NetworkPolicies {
    pub fn policies(&self, namespace: &str) -> impl Iterator<Item = &CompiledPolicy> {
        in_namespace(&self.policies, namespace)
    }

    /// For a tenant, the pods that may connect to its pods without an ingress policy.
    pub(super) fn default_ingress(&self, namespace: &str) -> Option<&[AllowRule]> {
        self.policies.get(&(namespace.to_owned(), TENANT_POLICY.to_owned()))?.default_ingress()
    }

    pub fn is_tenant(&self, namespace: &str) -> bool {
        self.default_ingress(namespace).is_some()
    }

    /// Address set chunks by name.
    pub fn addresses(&self) -> &BTreeMap<String, Arc<AddressSetChunk>> {
        &self.addresses
    }

    pub(super) fn touch_pod(&mut self, name: &Name) {
        self.changes.pods.insert(name.clone());
    }

    pub(super) fn put_policy(&mut self, name: &Name, rules: CompiledPolicy) {
        self.delete_policy(name);
        self.changes.touch_policy(name, &rules);
        self.policies.insert(name.clone(), rules);
    }

    pub(super) fn delete_policy(&mut self, name: &Name) -> bool {
        self.policies.remove(name).inspect(|rules| self.changes.touch_policy(name, rules)).is_some()
    }

    pub(super) fn put_addresses(&mut self, name: &str, addresses: AddressSetChunk) {
        self.changes.addresses.insert(name.to_owned());
        self.addresses.insert(name.to_owned(), Arc::new(addresses));
    }

    pub(super) fn delete_addresses(&mut self, name: &str) -> bool {
        self.changes.addresses.insert(name.to_owned());
        self.addresses.remove(name).is_some()
    }

    pub(super) fn take_changes(&mut self) -> PolicyChanges {
        std::mem::take(&mut self.changes)
    }
}
