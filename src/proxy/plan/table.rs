//! The routing table: all that the data plane needs to know, made anew at each change and never altered.

use crate::plan::hosts::{HostPattern, Hosts};
use crate::plan::matching::Asked;
use crate::plan::paths::{PathMatch, Paths, Rule};
use crate::plan::route::Route;
use crate::plan::world::Name;
use rustls::sign::CertifiedKey;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What backends speak.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Protocol {
    /// HTTP/1.1; HTTP/2 for gRPC, which knows no other.
    #[default]
    Http,
    /// HTTP/2 without TLS.
    H2c,
}

/// A port of a Service.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Backend {
    /// The Service.
    pub service: Name,
    /// Its port's number.
    pub port: u16,
    /// What its pods speak there.
    pub protocol: Protocol,
}

/// Hosts and certificates of one port.
#[derive(Debug, Default)]
pub struct Port {
    hosts: Hosts<Paths>,
    certificates: Hosts<Arc<CertifiedKey>>,
    /// For clients that name no host, or one without a certificate.
    fallback: Option<Arc<CertifiedKey>>,
}

impl Port {
    /// The rule for a request.
    pub fn find(&self, asked: &Asked<'_>) -> Option<&Rule> {
        let mut closed = Vec::new();
        for paths in self.hosts.find(asked.host) {
            if let Some(rule) = paths.find(asked, &closed) {
                return Some(rule);
            }
            closed.extend_from_slice(&paths.closes);
        }
        None
    }

    /// The certificate for a host.
    pub fn certificate(&self, host: Option<&str>) -> Option<Arc<CertifiedKey>> {
        let host = host.unwrap_or_default().to_ascii_lowercase();
        self.certificates.find(&host).next().or(self.fallback.as_ref()).cloned()
    }
}

/// All of it.
#[derive(Debug, Default)]
pub struct Table {
    /// By the number that clients use.
    ports: BTreeMap<u16, Port>,
    /// What rules name by number.
    pub routes: Vec<Route>,
    /// What routes name by number.
    pub backends: Vec<Backend>,
}

/// Which of two rules for the same path goes first: the smaller one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// Default backends come last.
    pub default: bool,
    /// Patterns: the longer first. Nothing, for others.
    pub pattern: std::cmp::Reverse<usize>,
    /// With a method first.
    pub method: std::cmp::Reverse<bool>,
    /// With more headers first.
    pub headers: std::cmp::Reverse<usize>,
    /// With more query parameters first.
    pub queries: std::cmp::Reverse<usize>,
    /// The oldest object first.
    pub created: jiff::Timestamp,
    /// Then by name.
    pub name: Name,
    /// Then as they are written.
    pub index: (usize, usize),
}

/// A rule with its place.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The port that it is for.
    pub port: u16,
    /// Its hosts.
    pub host: HostPattern,
    /// Its path.
    pub path: PathMatch,
    /// Its place among others of the same path.
    pub rank: Rank,
    /// The rule.
    pub rule: Rule,
}

/// Collects what a table is made of.
#[derive(Debug, Default)]
pub struct Draft {
    entries: Vec<Entry>,
    table: Table,
    numbers: BTreeMap<Backend, usize>,
}

impl Draft {
    /// The number of a backend.
    pub fn backend(&mut self, backend: Backend) -> usize {
        let next = self.table.backends.len();
        let number = *self.numbers.entry(backend.clone()).or_insert(next);
        if number == next {
            self.table.backends.push(backend);
        }
        number
    }

    /// The number of a new route.
    pub fn route(&mut self, route: Route) -> usize {
        self.table.routes.push(route);
        self.table.routes.len() - 1
    }

    /// Adds a rule.
    pub fn add(&mut self, entry: Entry) {
        self.entries.push(entry);
    }

    /// The hosts that HTTPRoutes have rules for, with the route's name. Pairs repeat.
    pub fn route_hosts(&self) -> impl Iterator<Item = (&HostPattern, &Name)> {
        self.entries.iter().filter(|entry| entry.rule.gateway.is_some()).map(|entry| (&entry.host, &entry.rank.name))
    }

    /// A certificate for hosts of a port. The first one stays, and is also for clients that name no host.
    pub fn certificate(&mut self, port: u16, host: &HostPattern, key: &Arc<CertifiedKey>) {
        let port = self.table.ports.entry(port).or_default();
        port.certificates.add(host, Arc::clone(key));
        port.fallback.get_or_insert_with(|| Arc::clone(key));
    }

    /// A Gateway has a listener for these hosts: rules of its other listeners end there.
    pub fn close(&mut self, port: u16, host: &HostPattern, gateway: usize) {
        self.table.ports.entry(port).or_default().hosts.entry(host).closes.push(gateway);
    }

    /// The table.
    pub fn finish(mut self) -> Table {
        self.entries.sort_by(|a, b| a.rank.cmp(&b.rank));
        for entry in self.entries {
            let port = self.table.ports.entry(entry.port).or_default();
            port.hosts.entry(&entry.host).add(&entry.path, entry.rule);
        }
        for port in self.table.ports.values_mut() {
            port.hosts.values_mut().for_each(Paths::finish);
        }
        self.table
    }
}

impl Table {
    /// What is served at a port.
    pub fn port(&self, number: u16) -> Option<&Port> {
        self.ports.get(&number)
    }

    /// The rule and route for a request.
    pub fn find(&self, port: u16, asked: &Asked<'_>) -> Option<(&Rule, &Route)> {
        let rule = self.port(port)?.find(asked)?;
        Some((rule, self.routes.get(rule.route)?))
    }
}
