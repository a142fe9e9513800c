//! Finds the Services and Nodes that bear on one Service's addresses, without scanning their tables.

use super::{ServiceSummary, managed_service, node_addresses, sharing, status_ips};
use k8s_openapi::api::core::v1::Node;
use raftsman_reconciler::index::{LabelIndex, TermIndex};
use raftsman_reconciler::objects::{self, ENDPOINT_SLICES, NODES, SERVICES};
use raftsman_state::{Key, Object, View};
use std::net::IpAddr;
use std::sync::Arc;

/// What Services are found by. All but `HoldsPort` match only those that this controller manages.
#[derive(Debug, Clone, Copy)]
pub(super) enum Term<'a> {
    Managed,
    /// It has no address.
    Waiting,
    /// It has a sharing key, and is in this namespace.
    SharesIn(&'a str),
    /// It has a sharing key, and this address in its status.
    SharesAddress(IpAddr),
    HasPort(&'a str),
    /// It is served at this port on the nodes' addresses.
    HoldsPort(&'a str),
}

impl Term<'_> {
    fn text(self) -> String {
        match self {
            Self::Managed => "managed".to_owned(),
            Self::Waiting => "waiting".to_owned(),
            Self::SharesIn(namespace) => format!("shares in {namespace}"),
            Self::SharesAddress(ip) => format!("shares {ip}"),
            Self::HasPort(port) => format!("has {port}"),
            Self::HoldsPort(port) => format!("holds {port}"),
        }
    }
}

pub(super) struct ServiceIndex(TermIndex);

impl Default for ServiceIndex {
    fn default() -> Self {
        Self(TermIndex::new(&SERVICES, service_terms))
    }
}

impl ServiceIndex {
    /// In key order.
    pub fn find<'a>(&self, view: &'a View, term: Term<'_>) -> Vec<&'a Arc<Object>> {
        self.0.find(view, &term.text())
    }

    pub fn keys(&self, view: &View, term: Term<'_>) -> Vec<Key> {
        self.find(view, term).into_iter().map(|object| object.key.clone()).collect()
    }
}

fn service_terms(object: &Object) -> Vec<String> {
    let held_ports = ServiceSummary::of(object).held_ports.iter().flatten();
    let mut terms: Vec<String> = held_ports.map(|port| Term::HoldsPort(port).text()).collect();
    let Some(service) = managed_service(object) else { return terms };

    terms.push(Term::Managed.text());
    terms.extend(node_addresses::ports(&service).iter().map(|port| Term::HasPort(port).text()));
    if status_ips(&service).is_empty() {
        terms.push(Term::Waiting.text());
    }

    if sharing::key(&service).is_some() {
        terms.push(Term::SharesIn(object.key.namespace()).text());
        terms.extend(sharing::parsed_status_ips(&service).into_iter().map(|ip| Term::SharesAddress(ip).text()));
    }

    terms
}

/// The indexes that the planner reads.
pub(super) struct Indexes {
    pub services: ServiceIndex,
    pub slices: LabelIndex,
    /// By their addresses of every type.
    nodes: TermIndex,
}

impl Default for Indexes {
    fn default() -> Self {
        Self {
            services: ServiceIndex::default(),
            slices: LabelIndex::new(&ENDPOINT_SLICES),
            nodes: TermIndex::new(&NODES, node_terms),
        }
    }
}

impl Indexes {
    pub fn is_node_address(&self, view: &View, ip: IpAddr) -> bool {
        self.nodes.contains(view, &ip.to_string())
    }
}

fn node_terms(object: &Object) -> Vec<String> {
    let Some(node) = objects::decode::<Node>(object) else { return Vec::new() };
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());

    // Parsed, because an IPv6 address has many spellings.
    addresses.filter_map(|entry| entry.address.parse::<IpAddr>().ok()).map(|ip| ip.to_string()).collect()
}
