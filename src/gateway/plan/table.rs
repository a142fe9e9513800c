//! The immutable routing table of the data plane, rebuilt on every change.

use crate::plan::cache::NamespacedName;
use crate::plan::hosts::{HostMap, HostPattern};
use crate::plan::matching::RequestInfo;
use crate::plan::paths::{PathIndex, PathMatch, Rule};
use crate::plan::route::Route;
use crate::serve::policy::{BackendTls, ClientCa};
use rustls::sign::CertifiedKey;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The protocol used to reach a backend.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Protocol {
    /// HTTP/1.1, or HTTP/2 for gRPC, which requires it.
    #[default]
    Http,
    /// HTTP/2 only: with prior knowledge, or by ALPN if the backend has TLS.
    H2c,
    Udp,
}

/// A port of a Service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Backend {
    pub service: NamespacedName,
    pub port: u16,
    pub protocol: Protocol,
    pub tls: Option<Arc<BackendTls>>,
}

/// Identifies a listening socket and its rules. A port number converts to the listener on the shared address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ListenerId {
    /// The client-facing port.
    pub port: u16,
    /// The pod's port for a Gateway with its own address. `None` on the shared address, whose ports are set by flags.
    pub local_port: Option<u16>,
}

impl From<u16> for ListenerId {
    fn from(port: u16) -> Self {
        Self { port, local_port: None }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerProtocol {
    Http,
    /// HTTPS and TLS streams, told apart by SNI.
    Tls,
    /// Every connection goes to the stream for [`HostPattern::Any`].
    Tcp,
    /// Every datagram goes to the stream for [`HostPattern::Any`].
    Udp,
}

/// Forwards whole connections to the backends of a route. They are closed if it has none, or restricts access by more
/// than source ranges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stream {
    /// Index of the route in the table.
    pub route: usize,
    /// Terminate TLS with the host's certificate, instead of passing it through.
    pub terminate: bool,
}

/// Makes the handshake ask for a client certificate.
#[derive(Debug, Clone)]
pub struct CertificateRequest {
    pub ca: ClientCa,
    /// Fail the handshake without a valid certificate. Otherwise only the routes' policies decide.
    pub required: bool,
}

/// How connections with one SNI are handled.
#[derive(Debug, Default)]
struct TlsHost {
    certificate: Option<Arc<CertifiedKey>>,
    request: Option<CertificateRequest>,
    stream: Option<Stream>,
}

/// Hosts and certificates of one port.
#[derive(Debug, Default)]
pub struct PortTable {
    hosts: HostMap<PathIndex>,
    /// The namespace of each default backend outside `kube-system`, by route index.
    default_backends: BTreeMap<usize, String>,
    tls: HostMap<TlsHost>,
    /// The host names of Gateways' listeners.
    listener_hosts: HostMap<HostPattern>,
    /// For clients that send no SNI, or a host without a certificate.
    fallback: Option<Arc<CertifiedKey>>,
}

impl PortTable {
    pub fn find(&self, request: &RequestInfo<'_>) -> Option<&Rule> {
        let mut isolated = Vec::new();
        for paths in self.hosts.find(request.host) {
            if let Some(rule) = paths.find(request, &isolated) {
                return (!self.is_foreign_default(rule, request.host)).then_some(rule);
            }
            isolated.extend_from_slice(&paths.isolated_gateways);
        }
        None
    }

    /// Whether `rule` is a default backend, and only other namespaces have rules for exactly `host`.
    fn is_foreign_default(&self, rule: &Rule, host: &str) -> bool {
        let Some(namespace) = self.default_backends.get(&rule.route) else { return false };

        let exact = self.hosts.find(host).find(|paths| !paths.namespaces.is_empty());
        exact.is_some_and(|paths| !paths.namespaces.contains(namespace))
    }

    pub fn certificate(&self, host: Option<&str>) -> Option<Arc<CertifiedKey>> {
        let host = host.unwrap_or_default().to_ascii_lowercase();
        self.tls.find(&host).find_map(|found| found.certificate.as_ref()).or(self.fallback.as_ref()).cloned()
    }

    /// The stream for a lowercase SNI, unless a more specific host has a certificate.
    pub fn stream(&self, host: &str) -> Option<Stream> {
        self.tls.find(host).find(|found| found.stream.is_some() || found.certificate.is_some())?.stream
    }

    /// The request for a lowercase SNI, unless a more specific host has a certificate.
    pub fn certificate_request(&self, host: &str) -> Option<&CertificateRequest> {
        self.tls.find(host).find(|found| found.request.is_some() || found.certificate.is_some())?.request.as_ref()
    }

    /// Whether SNI and host select different listeners of Gateways.
    pub fn is_misdirected(&self, server_name: &str, host: &str) -> bool {
        let listener = |name: &str| self.listener_hosts.find(name).next();
        server_name != host && listener(server_name).zip(listener(host)).is_some_and(|(left, right)| left != right)
    }
}

#[derive(Debug, Default)]
pub struct Table {
    ports: BTreeMap<ListenerId, PortTable>,
    /// The listeners to open besides those of the shared address.
    pub listeners: BTreeMap<ListenerId, ListenerProtocol>,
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
    pub listener: ListenerId,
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

    /// The hosts that Gateway API routes have rules for on the shared address, with the route. Pairs repeat.
    pub fn route_hosts(&self) -> impl Iterator<Item = (&HostPattern, &Route)> {
        let shared =
            self.entries.iter().filter(|entry| entry.rule.gateway.is_some() && entry.listener.local_port.is_none());
        shared.filter_map(|entry| Some((&entry.host, self.table.routes.get(entry.rule.route)?)))
    }

    /// Adds a certificate for hosts on a port. The first one for a host wins; the first one on the port is also the
    /// fallback.
    pub fn add_certificate(&mut self, listener: impl Into<ListenerId>, host: &HostPattern, key: &Arc<CertifiedKey>) {
        let port = self.port(listener.into());
        port.tls.entry(host).certificate.get_or_insert_with(|| Arc::clone(key));
        port.fallback.get_or_insert_with(|| Arc::clone(key));
    }

    /// The first request for a host wins. Routes need their own `client_certificate` policy, because a client may use
    /// another host's handshake.
    pub fn request_client_certificate(
        &mut self,
        listener: impl Into<ListenerId>,
        host: &HostPattern,
        request: CertificateRequest,
    ) {
        self.port(listener.into()).tls.entry(host).request.get_or_insert(request);
    }

    /// The first stream for a host wins. It takes precedence over HTTPS for the same host pattern.
    pub fn add_stream(&mut self, listener: impl Into<ListenerId>, host: &HostPattern, stream: Stream) {
        self.port(listener.into()).tls.entry(host).stream.get_or_insert(stream);
    }

    /// Makes the proxy listen on the listener's local port for as long as the table is active.
    pub fn open_listener(&mut self, listener: ListenerId, protocol: ListenerProtocol) {
        self.table.listeners.entry(listener).or_insert(protocol);
    }

    /// Listener isolation: the Gateway has a listener for these hosts, so rules of its less specific listeners do not
    /// apply to them, and requests for them over another listener's TLS connection get 421.
    pub fn isolate_listener(&mut self, listener: impl Into<ListenerId>, host: &HostPattern, gateway: usize) {
        let port = self.port(listener.into());
        port.hosts.entry(host).isolated_gateways.push(gateway);
        port.listener_hosts.add(host, host.clone());
    }

    fn port(&mut self, listener: ListenerId) -> &mut PortTable {
        self.table.ports.entry(listener).or_default()
    }

    pub fn finish(mut self) -> Table {
        self.entries.sort_by(|a, b| a.rank.cmp(&b.rank));
        for entry in self.entries {
            let port = self.table.ports.entry(entry.listener).or_default();
            let namespace = entry.rank.name.namespace;
            // The administrator's default backend serves the hosts of all namespaces.
            if entry.rank.default && namespace != "kube-system" {
                port.default_backends.insert(entry.rule.route, namespace.clone());
            }

            let paths = port.hosts.entry(&entry.host);
            if matches!(entry.host, HostPattern::Exact(_)) {
                paths.namespaces.insert(namespace);
            }
            paths.add(&entry.path, entry.rule);
        }
        for port in self.table.ports.values_mut() {
            port.hosts.values_mut().for_each(PathIndex::finish);
        }
        self.table
    }
}

impl Table {
    pub fn port(&self, listener: impl Into<ListenerId>) -> Option<&PortTable> {
        self.ports.get(&listener.into())
    }

    /// The rule and route for a request.
    pub fn find(&self, listener: impl Into<ListenerId>, request: &RequestInfo<'_>) -> Option<(&Rule, &Route)> {
        let rule = self.port(listener)?.find(request)?;
        Some((rule, self.routes.get(rule.route)?))
    }
}
