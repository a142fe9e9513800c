//! The immutable routing table of the data plane, rebuilt on every change.

use crate::plan::cache::NamespacedName;
use crate::plan::hosts::{HostMap, HostPattern};
use crate::plan::matching::RequestInfo;
use crate::plan::paths::{PathIndex, PathMatch, Rule};
use crate::plan::route::Route;
use rustls::sign::CertifiedKey;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The protocol used to reach a backend.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Protocol {
    /// HTTP/1.1, or HTTP/2 for gRPC, which requires it.
    #[default]
    Http,
    /// HTTP/2 without TLS.
    H2c,
}

/// A port of a Service.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Backend {
    pub service: NamespacedName,
    pub port: u16,
    pub protocol: Protocol,
}

/// Hosts and certificates of one port.
#[derive(Debug, Default)]
pub struct PortTable {
    hosts: HostMap<PathIndex>,
    certificates: HostMap<Arc<CertifiedKey>>,
    /// For clients that send no SNI, or a host without a certificate.
    fallback: Option<Arc<CertifiedKey>>,
}

impl PortTable {
    pub fn find(&self, request: &RequestInfo<'_>) -> Option<&Rule> {
        let mut isolated = Vec::new();
        for paths in self.hosts.find(request.host) {
            if let Some(rule) = paths.find(request, &isolated) {
                return Some(rule);
            }
            isolated.extend_from_slice(&paths.isolated_gateways);
        }
        None
    }

    pub fn certificate(&self, host: Option<&str>) -> Option<Arc<CertifiedKey>> {
        let host = host.unwrap_or_default().to_ascii_lowercase();
        self.certificates.find(&host).next().or(self.fallback.as_ref()).cloned()
    }
}

#[derive(Debug, Default)]
pub struct Table {
    /// Keyed by client-facing port.
    ports: BTreeMap<u16, PortTable>,
    /// Indexed by rules.
    pub routes: Vec<Route>,
    /// Indexed by routes.
    pub backends: Vec<Backend>,
}

/// Precedence among rules for the same path; the smallest wins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// Default backends come last.
    pub default: bool,
    /// Longer patterns first. Zero for other path types.
    pub pattern: std::cmp::Reverse<usize>,
    /// Rules with a method first.
    pub method: std::cmp::Reverse<bool>,
    /// Rules with more header matches first.
    pub headers: std::cmp::Reverse<usize>,
    /// Rules with more query parameter matches first.
    pub queries: std::cmp::Reverse<usize>,
    /// The oldest object first.
    pub created: jiff::Timestamp,
    /// Then by name.
    pub name: NamespacedName,
    /// Then in declaration order.
    pub index: (usize, usize),
}

/// A rule and its position in the table.
#[derive(Debug, Clone)]
pub struct Entry {
    pub port: u16,
    pub host: HostPattern,
    pub path: PathMatch,
    pub rank: Rank,
    pub rule: Rule,
}

#[derive(Debug, Default)]
pub struct TableBuilder {
    entries: Vec<Entry>,
    table: Table,
    backend_indexes: BTreeMap<Backend, usize>,
}

impl TableBuilder {
    /// Interns a backend and returns its index.
    pub fn add_backend(&mut self, backend: Backend) -> usize {
        let next = self.table.backends.len();
        let index = *self.backend_indexes.entry(backend.clone()).or_insert(next);
        if index == next {
            self.table.backends.push(backend);
        }
        index
    }

    /// Adds a route and returns its index.
    pub fn add_route(&mut self, route: Route) -> usize {
        self.table.routes.push(route);
        self.table.routes.len() - 1
    }

    pub fn add(&mut self, entry: Entry) {
        self.entries.push(entry);
    }

    /// The hosts that HTTPRoutes have rules for, with the route's name. Pairs repeat.
    pub fn route_hosts(&self) -> impl Iterator<Item = (&HostPattern, &NamespacedName)> {
        self.entries.iter().filter(|entry| entry.rule.gateway.is_some()).map(|entry| (&entry.host, &entry.rank.name))
    }

    /// Adds a certificate for hosts on a port. The first one for a host wins; the first one on the port is also the
    /// fallback.
    pub fn add_certificate(&mut self, port: u16, host: &HostPattern, key: &Arc<CertifiedKey>) {
        let port = self.table.ports.entry(port).or_default();
        port.certificates.add(host, Arc::clone(key));
        port.fallback.get_or_insert_with(|| Arc::clone(key));
    }

    /// Listener isolation: the Gateway has a listener for these hosts, so rules of its less specific listeners do not
    /// apply to them.
    pub fn isolate_listener(&mut self, port: u16, host: &HostPattern, gateway: usize) {
        self.table.ports.entry(port).or_default().hosts.entry(host).isolated_gateways.push(gateway);
    }

    pub fn finish(mut self) -> Table {
        self.entries.sort_by(|a, b| a.rank.cmp(&b.rank));
        for entry in self.entries {
            let port = self.table.ports.entry(entry.port).or_default();
            port.hosts.entry(&entry.host).add(&entry.path, entry.rule);
        }
        for port in self.table.ports.values_mut() {
            port.hosts.values_mut().for_each(PathIndex::finish);
        }
        self.table
    }
}

impl Table {
    pub fn port(&self, number: u16) -> Option<&PortTable> {
        self.ports.get(&number)
    }

    /// The rule and route for a request.
    pub fn find(&self, port: u16, request: &RequestInfo<'_>) -> Option<(&Rule, &Route)> {
        let rule = self.port(port)?.find(request)?;
        Some((rule, self.routes.get(rule.route)?))
    }
}
