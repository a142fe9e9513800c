//! Pure lookup of cluster DNS names, following the Kubernetes DNS specification 1.1.0 and, for
//! `clusterset.local`, that of the Multi-Cluster Services API.

use crate::dns::table::{Table, is_headless};
use crate::interface::{Endpoint, Protocol, ServiceEntry, ServicePort};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{A, AAAA, CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use raftsman_api::clusterset;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// TTL of cluster records, in seconds.
pub const TTL: u32 = 5;
const SCHEMA_VERSION: &str = "1.1.0";
const CLUSTERSET_SCHEMA_VERSION: &str = "1.0.0";
/// Maximum number of CNAMEs followed within the cluster domain.
const MAX_CNAME_CHAIN: usize = 8;

/// The result of resolving a query against the cluster's records.
#[derive(Debug, Clone, PartialEq)]
pub enum Resolution {
    /// An authoritative response.
    Local {
        /// `NoError` or `NXDomain`.
        code: ResponseCode,
        /// The answer section.
        records: Vec<Record>,
        /// The additional section.
        additionals: Vec<Record>,
        /// For a response without records: sets the negative caching TTL.
        soa: Option<Box<Record>>,
    },
    /// An external name: respond with `records`, followed by the upstream's answer for `target`.
    Forward {
        /// The CNAME chain to `target`. Empty if `target` is the queried name.
        records: Vec<Record>,
        target: Name,
    },
}

enum NameLookup {
    NxDomain,
    /// The name exists; these are all its records.
    Records(Vec<RData>),
}

/// Resolves a query of class IN.
pub fn resolve(table: &Table, name: &Name, record_type: RecordType) -> Resolution {
    let mut records: Vec<Record> = Vec::new();
    let mut current = name.clone();

    for _ in 0..MAX_CNAME_CHAIN {
        let Some(lookup) = look_up(table, &current, record_type) else {
            return Resolution::Forward { records, target: current };
        };
        let NameLookup::Records(all) = lookup else {
            // The CNAME exists, so the first name does.
            let code = if records.is_empty() { ResponseCode::NXDomain } else { ResponseCode::NoError };
            return local_resolution(table, name, code, records, Vec::new());
        };

        let alias =
            all.iter().find_map(|data| if let RData::CNAME(CNAME(to)) = data { Some(to.clone()) } else { None });
        if let (Some(to), true) = (alias, record_type != RecordType::CNAME) {
            records.push(Record::from_rdata(current, TTL, RData::CNAME(CNAME(to.clone()))));
            current = to;
            continue;
        }

        let matching =
            all.into_iter().filter(|data| record_type == RecordType::ANY || data.record_type() == record_type);
        let answers: Vec<Record> = matching.map(|data| Record::from_rdata(current.clone(), TTL, data)).collect();
        let additionals = srv_additionals(table, &answers);
        records.extend(answers);
        return local_resolution(table, name, ResponseCode::NoError, records, additionals);
    }

    local_resolution(table, name, ResponseCode::ServFail, Vec::new(), Vec::new())
}

fn local_resolution(
    table: &Table,
    name: &Name,
    code: ResponseCode,
    records: Vec<Record>,
    additionals: Vec<Record>,
) -> Resolution {
    let soa = if records.is_empty() { soa(table, name).map(Box::new) } else { None };
    Resolution::Local { code, records, additionals, soa }
}

/// Returns the address records of the SRV targets, which saves the client further queries.
fn srv_additionals(table: &Table, records: &[Record]) -> Vec<Record> {
    let mut seen = BTreeSet::new();
    let mut additionals = Vec::new();

    for record in records {
        let RData::SRV(srv) = &record.data else {
            continue;
        };
        if !seen.insert(srv.target.to_string()) {
            continue;
        }

        if let Some(NameLookup::Records(all)) = look_up(table, &srv.target, RecordType::A) {
            let addresses = all.into_iter().filter(|d| matches!(d, RData::A(_) | RData::AAAA(_)));
            additionals.extend(addresses.map(|data| Record::from_rdata(srv.target.clone(), TTL, data)));
        }
    }

    additionals
}

/// A zone that this resolver is authoritative for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Zone {
    /// The cluster's domain, with its own Services.
    Cluster,
    /// `clusterset.local`, with the Services imported from a federation.
    ClusterSet,
}

impl Zone {
    /// The zone of a name, and the labels before the zone's domain.
    fn find<'a, 'b>(table: &Table, labels: &'a [&'b str]) -> Option<(Self, &'a [&'b str])> {
        let strip_domain = |zone: Self| {
            let length = zone.labels(table).count();
            let (inner, domain) = labels.split_at_checked(labels.len().checked_sub(length)?)?;
            (length > 0 && zone.labels(table).eq(domain.iter().copied())).then_some((zone, inner))
        };
        strip_domain(Self::Cluster).or_else(|| strip_domain(Self::ClusterSet).filter(|_| table.serves_clusterset()))
    }

    fn labels(self, table: &Table) -> impl Iterator<Item = &str> {
        let domain = if self == Self::Cluster { table.domain() } else { clusterset::DOMAIN };
        domain.split('.').filter(|label| !label.is_empty())
    }

    /// The name of `parts` in this zone. A part may have several labels.
    fn name(self, table: &Table, parts: &[&str]) -> Option<Name> {
        let labels = parts.iter().flat_map(|part| part.split('.')).chain(self.labels(table));
        let mut name = Name::from_labels(labels.map(str::as_bytes)).ok()?;
        name.set_fqdn(true);
        Some(name)
    }

    fn service<'a>(self, table: &'a Table, namespace: &str, name: &str) -> Option<&'a ServiceEntry> {
        match self {
            Self::Cluster => table.service(namespace, name),
            Self::ClusterSet => table.service(namespace, &clusterset::derived_name(name)),
        }
    }
}

fn lowercase_labels(name: &Name) -> Vec<String> {
    name.iter().map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect()
}

/// The SOA record for a negative response about `name`.
fn soa(table: &Table, name: &Name) -> Option<Record> {
    let labels = lowercase_labels(name);
    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
    let zone = Zone::find(table, &labels).map_or(Zone::Cluster, |(zone, _)| zone);
    Some(Record::from_rdata(zone.name(table, &[])?, TTL, soa_data(table, zone)?))
}

fn soa_data(table: &Table, zone: Zone) -> Option<RData> {
    let ns = zone.name(table, &["ns", "dns"])?;
    let mail = zone.name(table, &["hostmaster"])?;
    Some(RData::SOA(SOA::new(ns, mail, 1, 7200, 1800, 86_400, TTL)))
}

/// Returns the records of a name, or `None` if this resolver is not authoritative for it. A Service's SRV records are
/// included only if requested.
fn look_up(table: &Table, name: &Name, record_type: RecordType) -> Option<NameLookup> {
    let labels = lowercase_labels(name);
    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
    if let [.., "in-addr" | "ip6", "arpa"] = labels[..] {
        return reverse_lookup(table, name);
    }

    let static_host = || {
        let addresses = table.host(&labels)?;
        Some(NameLookup::Records(addresses.iter().copied().map(address_record).collect()))
    };
    let Some((zone, inner)) = Zone::find(table, &labels) else {
        return static_host();
    };

    Some(match forward_records(table, zone, inner, record_type) {
        Some(records) => NameLookup::Records(records),
        // A static entry must not depend on whether anything is imported.
        None if zone == Zone::ClusterSet => static_host().unwrap_or(NameLookup::NxDomain),
        None => NameLookup::NxDomain,
    })
}

fn forward_records(table: &Table, zone: Zone, labels: &[&str], record_type: RecordType) -> Option<Vec<RData>> {
    match *labels {
        [] => {
            let ns = zone.name(table, &["ns", "dns"]).map(|name| RData::NS(NS(name)));
            Some(soa_data(table, zone).into_iter().chain(ns).collect())
        }
        ["dns-version"] => {
            let version = if zone == Zone::Cluster { SCHEMA_VERSION } else { CLUSTERSET_SCHEMA_VERSION };
            TXT::try_from(version.to_owned()).ok().map(|text| vec![RData::TXT(text)])
        }
        ["dns"] => Some(Vec::new()),
        ["ns", "dns"] => Some(table.address().map(address_record).into_iter().collect()),
        [.., "pod"] if zone == Zone::ClusterSet => None,
        ["svc" | "pod"] => Some(Vec::new()),
        [namespace, "svc" | "pod"] => table.has_namespace(namespace).then(Vec::new),
        [dashed, namespace, "pod"] => {
            // A namespace without Services is unknown here, but its pods still have names.
            let is_known = |address: &IpAddr| table.has_namespace(namespace) || table.is_cluster_address(*address);
            dashed_ip(dashed).filter(is_known).map(|address| vec![address_record(address)])
        }
        [service, namespace, "svc"] => {
            let entry = zone.service(table, namespace, service)?;
            let mut records = service_records(entry);
            if is_headless(entry) && records.is_empty() {
                // A headless Service without ready endpoints.
                return None;
            }

            // SRV records of all ports, for clients that do not know a port name.
            if record_type == RecordType::SRV {
                records.extend(srv_records(table, zone, service, entry, |_| true));
            }
            Some(records)
        }
        [first, second, service, namespace, "svc"] => {
            let entry = zone.service(table, namespace, service)?;
            let Some(port) = first.strip_prefix('_') else {
                // The hostname of an imported endpoint is `HOST.CLUSTER`.
                return host_records(entry, &format!("{first}.{second}"));
            };

            let protocol = second.strip_prefix('_')?;
            let named = |p: &ServicePort| p.name.eq_ignore_ascii_case(port) && protocol_name(p) == protocol;
            let records = srv_records(table, zone, service, entry, named);
            (!port.is_empty() && !records.is_empty()).then_some(records)
        }
        [first, service, namespace, "svc"] => {
            let entry = zone.service(table, namespace, service)?;
            match first.strip_prefix('_') {
                // `_tcp` is an empty non-terminal: it has no records, but names exist below it.
                Some(protocol) => entry.ports.iter().any(|p| protocol_name(p) == protocol).then(Vec::new),
                None => host_records(entry, first),
            }
        }
        _ => None,
    }
}

/// Parses `10-244-1-2` or, for IPv6, `fd00--1`.
fn dashed_ip(label: &str) -> Option<IpAddr> {
    let v4 = label.replace('-', ".").parse().ok().map(IpAddr::V4);
    v4.or_else(|| label.replace('-', ":").parse().ok().map(IpAddr::V6))
}

fn service_records(entry: &ServiceEntry) -> Vec<RData> {
    if let Some(external) = &entry.external_name {
        // Validation rejects invalid names. If one was stored anyway, there is no record.
        let alias = Name::from_ascii(external).ok().map(|mut name| {
            name.set_fqdn(true);
            RData::CNAME(CNAME(name))
        });
        return alias.into_iter().collect();
    }

    if is_headless(entry) {
        return published_endpoints(entry)
            .map(|(_, endpoint)| endpoint.ip)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .map(address_record)
            .collect();
    }

    entry.cluster_ips.iter().copied().map(address_record).collect()
}

fn address_record(ip: IpAddr) -> RData {
    match ip {
        IpAddr::V4(ip) => RData::A(A(ip)),
        IpAddr::V6(ip) => RData::AAAA(AAAA(ip)),
    }
}

fn published_endpoints(entry: &ServiceEntry) -> impl Iterator<Item = (&ServicePort, &Endpoint)> {
    let all = entry.ports.iter().flat_map(|port| port.endpoints.iter().map(move |endpoint| (port, endpoint)));
    all.filter(|(_, endpoint)| endpoint.ready || entry.publish_not_ready)
}

/// An endpoint's own label: its hostname, or its address with dashes.
fn host_label(endpoint: &Endpoint) -> String {
    match &endpoint.hostname {
        Some(hostname) if !hostname.is_empty() => hostname.to_ascii_lowercase(),
        _ => endpoint.ip.to_string().replace(['.', ':'], "-"),
    }
}

/// As in CoreDNS, endpoints also have names below a Service with a cluster IP.
/// The multi-cluster API forbids that for imports.
fn host_records(entry: &ServiceEntry, host: &str) -> Option<Vec<RData>> {
    let is_import_with_address = !is_headless(entry) && raftsman_api::clusterset::is_derived_name(&entry.name);
    if is_import_with_address || entry.external_name.is_some() {
        return None;
    }
    let hosts = published_endpoints(entry).filter(|(_, endpoint)| host_label(endpoint) == host);
    let ips: BTreeSet<IpAddr> = hosts.map(|(_, endpoint)| endpoint.ip).collect();
    (!ips.is_empty()).then(|| ips.into_iter().map(address_record).collect())
}

fn protocol_name(port: &ServicePort) -> &'static str {
    match port.protocol {
        Protocol::Tcp => "tcp",
        Protocol::Udp => "udp",
        Protocol::Sctp => "sctp",
    }
}

/// Returns the SRV records of the Service's matching ports. `name` is the Service's name in `zone`.
fn srv_records(
    table: &Table,
    zone: Zone,
    name: &str,
    entry: &ServiceEntry,
    matches_port: impl Fn(&ServicePort) -> bool,
) -> Vec<RData> {
    let namespace = entry.namespace.as_str();
    let srv = |port, target| RData::SRV(SRV::new(0, 100, port, target));

    if is_headless(entry) {
        // A Service without ports is represented by port 0.
        let endpoints = published_endpoints(entry).filter(|(port, endpoint)| matches_port(port) && endpoint.port != 0);
        let hosts: BTreeSet<(String, u16)> =
            endpoints.map(|(_, endpoint)| (host_label(endpoint), endpoint.port)).collect();
        let target = |host: &str| zone.name(table, &[host, name, namespace, "svc"]);
        return hosts.iter().filter_map(|(host, port)| Some(srv(*port, target(host)?))).collect();
    }

    let Some(target) = zone.name(table, &[name, namespace, "svc"]).filter(|_| entry.external_name.is_none()) else {
        return Vec::new();
    };

    // A TCP and a UDP port with the same number would give the same record twice.
    let mut seen = BTreeSet::new();
    let ports = entry.ports.iter().filter(|port| matches_port(port) && seen.insert(port.port));
    ports.map(|port| srv(port.port, target.clone())).collect()
}

/// The names of the Service's published endpoints with this address.
fn endpoint_names(table: &Table, entry: &ServiceEntry, ip: IpAddr) -> Vec<Name> {
    let endpoints = published_endpoints(entry).filter(|(_, endpoint)| endpoint.ip == ip);
    let hosts: BTreeSet<String> = endpoints.map(|(_, endpoint)| host_label(endpoint)).collect();

    hosts
        .iter()
        .filter_map(|host| Zone::Cluster.name(table, &[host.as_str(), &entry.name, &entry.namespace, "svc"]))
        .collect()
}

fn reverse_lookup(table: &Table, name: &Name) -> Option<NameLookup> {
    let net = name.parse_arpa_name().ok()?;
    let ip = net.addr();
    if net.prefix_len() != net.max_prefix_len() {
        return table.is_cluster_address(ip).then_some(NameLookup::NxDomain);
    }
    let mut names = Vec::new();
    for entry in table.owners(ip) {
        let namespace = entry.namespace.as_str();
        let name = entry.name.as_str();
        if is_headless(entry) {
            names.extend(endpoint_names(table, entry, ip));
        } else if entry.cluster_ips.contains(&ip) {
            names.extend(Zone::Cluster.name(table, &[name, namespace, "svc"]));
        }
    }
    let static_hosts = table.hosts_at(ip).into_iter().filter_map(|host| Name::from_ascii(host).ok());
    names.extend(static_hosts.map(|mut name| {
        name.set_fqdn(true);
        name
    }));

    // Clients use one PTR record, so these must not compete with a StatefulSet pod's name or a host's upstream name.
    if names.is_empty() && table.is_cluster_address(ip) {
        names.extend(table.owners(ip).flat_map(|entry| endpoint_names(table, entry, ip)));
    }

    if !names.is_empty() {
        return Some(NameLookup::Records(names.into_iter().map(|name| RData::PTR(PTR(name))).collect()));
    }
    table.is_cluster_address(ip).then_some(NameLookup::NxDomain)
}
