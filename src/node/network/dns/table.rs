//! Index of the Services for DNS lookups. Records are generated per query.

use crate::interface::{ServiceEntry, ServiceKey, ServiceUpdate};
use ipnet::IpNet;
use raftsman_api::clusterset::{self, is_derived_name};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

/// Services indexed by name and by address.
#[derive(Debug, Default)]
pub struct Table {
    /// The cluster's domain, lower case, without dots at its ends.
    domain: String,
    /// The resolver's own address.
    address: Option<IpAddr>,
    /// CIDRs whose reverse lookups are answered authoritatively.
    ranges: Vec<IpNet>,
    /// Static host entries from the cluster configuration, in lower case.
    hosts: HashMap<String, Vec<IpAddr>>,
    services: HashMap<ServiceKey, Arc<ServiceEntry>>,
    namespaces: HashMap<String, usize>,
    /// The owners of each address, sorted by namespace and name.
    addresses: HashMap<IpAddr, Vec<Arc<ServiceEntry>>>,
    /// The number of Services that implement a ServiceImport.
    imports: usize,
    /// A stub domain sends `clusterset.local` to another server.
    is_clusterset_delegated: bool,
}

impl Table {
    /// Sets the domain, the resolver's address, the reverse lookup CIDRs and the static host entries.
    pub fn configure(
        &mut self,
        domain: &str,
        address: IpAddr,
        ranges: Vec<IpNet>,
        hosts: &BTreeMap<String, Vec<IpAddr>>,
    ) {
        let normalize = |name: &str| name.trim_matches('.').to_ascii_lowercase();
        self.domain = normalize(domain);
        self.address = Some(address);
        self.ranges = ranges;
        self.hosts = hosts.iter().map(|(name, addresses)| (normalize(name), addresses.clone())).collect();
    }

    pub fn set_stub_domains<'a>(&mut self, mut domains: impl Iterator<Item = &'a str>) {
        self.is_clusterset_delegated =
            domains.any(|domain| domain.trim_matches('.').eq_ignore_ascii_case(clusterset::DOMAIN));
    }

    /// Whether this resolver is authoritative for `clusterset.local`. Without imports, it is like any external domain.
    pub fn serves_clusterset(&self) -> bool {
        self.imports > 0 && !self.is_clusterset_delegated
    }

    /// The resolver's address.
    pub fn address(&self) -> Option<IpAddr> {
        self.address
    }

    /// Looks up a static host entry by its lower-case labels.
    pub fn host(&self, labels: &[&str]) -> Option<&[IpAddr]> {
        // Skip the join in the common case of no entries.
        if self.hosts.is_empty() { None } else { self.hosts.get(&labels.join(".")).map(Vec::as_slice) }
    }

    /// Returns the names of the static host entries with this address.
    pub fn hosts_at(&self, ip: IpAddr) -> BTreeSet<&str> {
        let matching = self.hosts.iter().filter(|(_, addresses)| addresses.contains(&ip));
        matching.map(|(name, _)| name.as_str()).collect()
    }

    pub fn domain(&self) -> &str {
        &self.domain
    }

    pub fn update(&mut self, services: ServiceUpdate) {
        match services {
            ServiceUpdate::All(all) => {
                self.services.clear();
                self.namespaces.clear();
                self.addresses.clear();
                self.imports = 0;

                all.into_iter().for_each(|service| self.insert(service.key(), service));
            }
            ServiceUpdate::Changed(changed) => {
                for (key, service) in changed {
                    match service {
                        Some(service) => self.insert(key, service),
                        None => self.remove(&key),
                    }
                }
            }
        }
    }

    /// Looks up a Service by lower-case namespace and name.
    pub fn service(&self, namespace: &str, name: &str) -> Option<&ServiceEntry> {
        // Keys are pairs of owned strings; a look-up has to make one.
        self.services.get(&(namespace.to_owned(), name.to_owned())).map(Arc::as_ref)
    }

    /// True if some service is in the namespace.
    pub fn has_namespace(&self, namespace: &str) -> bool {
        self.namespaces.contains_key(namespace)
    }

    /// The services that an address belongs to: as ClusterIP, or as an endpoint.
    pub fn owners(&self, ip: IpAddr) -> impl Iterator<Item = &ServiceEntry> {
        self.addresses.get(&ip).into_iter().flatten().map(Arc::as_ref)
    }

    /// Whether the address is in one of the cluster's CIDRs, so that upstream cannot know its name.
    pub fn is_cluster_address(&self, ip: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(&ip))
    }

    fn insert(&mut self, key: ServiceKey, service: Arc<ServiceEntry>) {
        self.remove(&key);
        for ip in addresses(&service) {
            let owners = self.addresses.entry(ip).or_default();
            let position = owners.partition_point(|owner| (&owner.namespace, &owner.name) < (&key.0, &key.1));
            owners.insert(position, Arc::clone(&service));
        }
        *self.namespaces.entry(key.0.clone()).or_default() += 1;
        self.imports += usize::from(is_derived_name(&key.1));
        self.services.insert(key, service);
    }

    fn remove(&mut self, key: &ServiceKey) {
        let Some(service) = self.services.remove(key) else {
            return;
        };

        self.imports -= usize::from(is_derived_name(&key.1));
        if let Some(count) = self.namespaces.get_mut(&key.0) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                self.namespaces.remove(&key.0);
            }
        }

        for ip in addresses(&service) {
            if let Some(owners) = self.addresses.get_mut(&ip) {
                owners.retain(|owner| !Arc::ptr_eq(owner, &service));
                if owners.is_empty() {
                    self.addresses.remove(&ip);
                }
            }
        }
    }
}

/// Whether the Service's name resolves to its endpoints.
pub fn is_headless(service: &ServiceEntry) -> bool {
    service.cluster_ips.is_empty() && service.external_name.is_none()
}

fn addresses(service: &ServiceEntry) -> BTreeSet<IpAddr> {
    let cluster_ips = service.cluster_ips.iter().copied();

    // An import must not add a PTR record to a pod's address.
    if is_derived_name(&service.name) || service.external_name.is_some() {
        return cluster_ips.collect();
    }

    service.ports.iter().flat_map(|port| &port.endpoints).map(|endpoint| endpoint.ip).chain(cluster_ips).collect()
}
