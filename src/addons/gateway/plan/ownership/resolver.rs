//! Computes the owners of an address's hosts from their claims and the previous record.

use crate::plan::Warning;
use crate::plan::cache::{NamespacedName, ObjectCache, Settings};
use crate::plan::hosts::{HostMap, HostPattern, parent_domains};
use crate::plan::ownership::record::{HostRecord, Ownership};
use crate::plan::ownership::{
    ASSIGN_ANNOTATION, Claim, HostAccess, REFUSED_REASON, SHARE_ANNOTATION, SHARED_ADDRESS, annotation_items,
    assigned_hosts, refusal_message,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Only administrators create objects here, so its rules and default backend may serve every host.
const ADMIN_NAMESPACE: &str = "kube-system";
/// The record must fit in a ConfigMap, so tenants divide this much of it.
const TENANT_RECORD_BYTES: usize = 512 << 10;
const MAX_RECORD_BYTES_PER_TENANT: usize = 16 << 10;
const ENTRY_OVERHEAD_BYTES: usize = 16;
const MAX_CONFLICTS: usize = 100;
const MAX_CONFLICTS_PER_NAMESPACE: usize = 10;
/// The annotation applies to each host. A longer one shares nothing.
const MAX_TENANT_SHARE_BYTES: usize = 1024;

type Namespaces<'a> = BTreeSet<&'a str>;

/// Finds the claims that cover a host. Their number grows with the objects, not with each object's wildcards.
#[derive(Default)]
struct ClaimIndex<'a> {
    outermost: HostMap<Vec<&'a Claim<'a>>>,
    /// Wildcards within another wildcard of the same object, which stands for them at all other hosts.
    nested: BTreeMap<HostPattern, Vec<&'a Claim<'a>>>,
}

impl<'a> ClaimIndex<'a> {
    fn new(claims: &[&'a Claim<'a>]) -> Self {
        let mut wildcards = BTreeSet::new();
        for &claim in claims {
            if let HostPattern::Wildcard(domain) = &claim.host {
                wildcards.insert((std::ptr::from_ref(claim.metadata), claim.parent, domain.as_str()));
            }
        }

        let mut index = Self::default();
        for &claim in claims {
            let object = std::ptr::from_ref(claim.metadata);

            if let HostPattern::Wildcard(domain) = &claim.host
                && parent_domains(domain).any(|outer| wildcards.contains(&(object, claim.parent, outer)))
            {
                index.nested.entry(claim.host.clone()).or_default().push(claim);
            } else {
                index.outermost.entry(&claim.host).push(claim);
            }
        }
        index
    }

    fn covering(&self, host: &HostPattern) -> Vec<&'a Claim<'a>> {
        let name = host.to_string();
        let lists = self.nested.get(host).into_iter().chain(self.outermost.find(&name));

        lists.flatten().copied().collect()
    }
}

pub struct Resolver<'a> {
    cache: &'a ObjectCache,
    previous: Vec<&'a HostRecord>,
    assignments: Vec<(HostPattern, &'a str)>,
    tenants: Arc<BTreeSet<String>>,
    /// The room that each tenant has left in the record.
    free_bytes: BTreeMap<String, usize>,
    /// The namespaces with which each object of the current address shares its hosts.
    shares: BTreeMap<*const ObjectMeta, Namespaces<'a>>,
    conflict_counts: BTreeMap<&'a str, usize>,
    warned: BTreeSet<(&'a str, NamespacedName, &'static str)>,
    pub record: HostRecord,
    pub warnings: Vec<Warning>,
}

impl<'a> Resolver<'a> {
    pub fn new(cache: &'a ObjectCache, settings: &Settings) -> Self {
        let mut assignments = Vec::new();
        for namespace in cache.special_namespaces() {
            assignments.extend(assigned_hosts(cache, namespace).into_iter().map(|host| (host, namespace)));
        }

        let tenants = cache.tenants();
        let share = (TENANT_RECORD_BYTES / tenants.len().max(1)).min(MAX_RECORD_BYTES_PER_TENANT);

        Self {
            cache,
            previous: cache.host_records(settings),
            assignments,
            free_bytes: tenants.iter().map(|tenant| (tenant.clone(), share)).collect(),
            tenants: Arc::new(tenants),
            shares: BTreeMap::new(),
            conflict_counts: BTreeMap::new(),
            warned: BTreeSet::new(),
            record: HostRecord::default(),
            warnings: Vec::new(),
        }
    }

    /// `claims` are in order of precedence.
    pub fn resolve(&mut self, address: &str, claims: &[&'a Claim<'a>]) -> HostAccess {
        self.read_shares(claims);

        let index = ClaimIndex::new(claims);
        let mut hosts: BTreeSet<HostPattern> = claims.iter().map(|claim| claim.host.clone()).collect();

        let users: Namespaces<'_> = claims.iter().map(|claim| claim.namespace()).collect();
        let mut assigned: HostMap<Namespaces<'_>> = HostMap::default();
        for (host, namespace) in &self.assignments {
            if address == SHARED_ADDRESS || users.contains(namespace) {
                assigned.entry(host).insert(namespace);
                hosts.insert(host.clone());
            }
        }

        let recorded = self.previous.iter().filter_map(|record| record.addresses.get(address));
        let recorded: BTreeSet<_> = recorded.flatten().map(|(host, _)| HostPattern::parse(host)).collect();

        let mut access = HostAccess { tenants: Arc::clone(&self.tenants), ..HostAccess::default() };
        // Recorded hosts come first, so that new ones cannot take their room.
        for host in recorded.iter().chain(hosts.difference(&recorded)) {
            let text = host.to_string();
            let covering = index.covering(host);

            let admitted = match assigned.find(&text).next() {
                Some(owners) => Some(self.admit(address, host, owners, &covering)),
                None => self.admit_by_first_use(address, host, &covering),
            };
            if let Some(admitted) = admitted {
                access.owned.add(host, admitted);
            }
        }
        access
    }

    /// Parses each object's annotation once, and keeps only the namespaces that have a claim.
    fn read_shares(&mut self, claims: &[&'a Claim<'a>]) {
        let users: Namespaces<'a> = claims.iter().map(|claim| claim.namespace()).chain(["*"]).collect();

        self.shares.clear();
        for claim in claims {
            let text = claim.metadata.annotations.as_ref().and_then(|all| all.get(SHARE_ANNOTATION));
            if text.is_some_and(|text| text.len() <= MAX_TENANT_SHARE_BYTES || !self.is_tenant(claim.namespace())) {
                let named = annotation_items(claim.metadata, SHARE_ANNOTATION).filter(|name| users.contains(name));
                self.shares.entry(std::ptr::from_ref(claim.metadata)).or_insert_with(|| named.collect());
            }
        }
    }

    /// Returns `None` if the host has no owner.
    fn admit_by_first_use(
        &mut self,
        address: &str,
        host: &HostPattern,
        covering: &[&'a Claim<'a>],
    ) -> Option<BTreeSet<String>> {
        let HostPattern::Exact(name) = host else { return None };
        let exact: Vec<_> = covering.iter().copied().filter(|claim| claim.host == *host).collect();

        let size = |owner: &str| address.len() + name.len() + owner.len() + ENTRY_OVERHEAD_BYTES;
        let has_room = |owner: &&str| self.free_bytes.get(*owner).is_none_or(|free| *free >= size(owner));
        let users: Vec<&str> = exact.iter().map(|claim| claim.namespace()).collect();

        let previous = self.previous.iter().copied().filter_map(|record| record.addresses.get(address)?.get(name));
        let kept = previous.map(|entry| entry.owner.as_str()).find(|owner| self.keeps_host(owner, &users));
        let trusted = users.iter().copied().find(|user| !self.is_tenant(user));

        let Some(owner) = kept.or(trusted).or_else(|| users.iter().copied().find(has_room)) else {
            for claim in &exact {
                let message = format!(
                    "Host {host} is not served, because this namespace has too many hosts. Remove some, or have an \
                     administrator assign a wildcard with {ASSIGN_ANNOTATION} on the Namespace"
                );
                self.warn(claim, "TooManyHosts", message);
            }

            let others = covering.iter().map(|claim| claim.namespace()).filter(|other| !users.contains(other));
            return (!users.is_empty()).then(|| others.map(str::to_owned).collect());
        };
        if let Some(free) = self.free_bytes.get_mut(owner) {
            *free = free.saturating_sub(size(owner));
        }

        let admitted = self.admit(address, host, &BTreeSet::from([owner]), covering);
        let entries = self.record.addresses.entry(address.to_owned()).or_default();
        entries.insert(name.clone(), Ownership { owner: owner.to_owned() });
        Some(admitted)
    }

    fn is_tenant(&self, namespace: &str) -> bool {
        self.tenants.contains(namespace)
    }

    fn keeps_host(&self, owner: &str, users: &[&str]) -> bool {
        // A waiting tenant must not get the host while the owner recreates its Ingress.
        let only_tenants_wait = !users.is_empty() && users.iter().all(|user| self.is_tenant(user));
        let exists = self.cache.namespaces.contains_key(&NamespacedName::new("", owner));

        users.contains(&owner) || self.cache.over_quota.contains(owner) || (only_tenants_wait && exists)
    }

    /// Returns the namespaces that may serve `host`, and reports the conflicts.
    fn admit(
        &mut self,
        address: &str,
        host: &HostPattern,
        owners: &Namespaces<'a>,
        covering: &[&'a Claim<'a>],
    ) -> BTreeSet<String> {
        let mut admitted: BTreeSet<String> = self.sharers(owners, covering).into_iter().map(str::to_owned).collect();
        admitted.extend(address.split_once('/').map(|(gateway_namespace, _)| gateway_namespace.to_owned()));

        let owner = owners.first().copied().unwrap_or_default();
        for claim in covering.iter().filter(|claim| !admitted.contains(claim.namespace())) {
            if claim.host == *host {
                self.add_conflict(host, owner, claim);
                self.warn(claim, REFUSED_REASON, refusal_message(host));
            }
        }

        admitted
    }

    /// The owners, and the namespaces with which they share the host.
    fn sharers(&self, owners: &Namespaces<'a>, covering: &[&'a Claim<'a>]) -> Namespaces<'a> {
        let own_claims = || covering.iter().filter(|claim| owners.contains(claim.namespace()));
        let parents: Namespaces<'a> = own_claims().filter_map(|claim| claim.parent).collect();

        let shares = own_claims().filter_map(|claim| self.shares.get(&std::ptr::from_ref(claim.metadata)));
        let named: Namespaces<'a> = shares.flatten().copied().collect();

        let mut sharers: Namespaces<'a> = owners.iter().chain(&parents).copied().chain([ADMIN_NAMESPACE]).collect();
        for claim in covering {
            let namespace = claim.namespace();
            // On a third party's Gateway, routes are merged as the Gateway API specifies, except those of tenants.
            let allows = |parent| owners.contains(parent) || (parents.contains(parent) && !self.is_tenant(namespace));

            if named.contains("*") || named.contains(namespace) || claim.parent.is_some_and(allows) {
                sharers.insert(namespace);
            }
        }
        sharers
    }

    fn add_conflict(&mut self, host: &HostPattern, owner: &str, claim: &Claim<'a>) {
        let count = self.conflict_counts.entry(claim.namespace()).or_default();
        *count += 1;

        if *count <= MAX_CONFLICTS_PER_NAMESPACE && self.record.conflicts.len() < MAX_CONFLICTS {
            let name = NamespacedName::from_metadata(claim.metadata);
            self.record.conflicts.push(format!("{host} belongs to {owner}; {} {name} is refused", claim.kind));
        }
    }

    /// Warns once per object and reason.
    fn warn(&mut self, claim: &Claim<'a>, reason: &'static str, message: String) {
        let object = NamespacedName::from_metadata(claim.metadata);

        if self.warned.insert((claim.kind, object.clone(), reason)) {
            let uid = claim.metadata.uid.clone();
            self.warnings.push(Warning { kind: claim.kind.to_owned(), object, uid, reason, message });
        }
    }
}
