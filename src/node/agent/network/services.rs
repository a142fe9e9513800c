//! Converts Services and EndpointSlices to the network crate's entries, as kube-proxy does. No I/O.

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Service, ServicePort as DeclaredPort};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use raftsman_api::clusterset::{SOURCE_CLUSTER_LABEL, is_derived_name};
use raftsman_api::nat::private_network;
use raftsman_network::interface::{Affinity, Endpoint, Protocol, ServiceEntry, ServicePort};
use raftsman_node_objects::cache::{Name, ObjectCache};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

const DEFAULT_AFFINITY_SECONDS: u32 = 10_800;
/// kube-proxy ignores Services with one of these labels, and so does this node.
const SKIP_PROXY_LABELS: [&str; 2] = ["service.kubernetes.io/service-proxy-name", HEADLESS_LABEL];
/// Slices with this label are for DNS only.
const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";
/// The older form of `spec.loadBalancerSourceRanges`, which counts where that field is empty.
const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

fn protocol(name: Option<&str>) -> Protocol {
    match name {
        Some("UDP") => Protocol::Udp,
        Some("SCTP") => Protocol::Sctp,
        _ => Protocol::Tcp,
    }
}

fn addresses<'a>(texts: impl IntoIterator<Item = &'a String>) -> Vec<IpAddr> {
    let mut ips: Vec<IpAddr> = texts.into_iter().filter_map(|text| text.parse().ok()).collect();
    ips.dedup();
    ips
}

fn port(number: i32) -> Option<u16> {
    u16::try_from(number).ok().filter(|port| *port != 0)
}

/// The endpoints of one service port: those slice ports that have its name.
fn endpoints(declared: &DeclaredPort, slices: &[Arc<EndpointSlice>], topology: &Topology<'_>) -> Vec<Endpoint> {
    let name = declared.name.as_deref().unwrap_or_default();
    let mut candidates = Vec::new();
    for slice in slices {
        let ports = slice.ports.as_deref().unwrap_or_default();
        let matching = ports.iter().filter(|port| {
            port.name.as_deref().unwrap_or_default() == name
                && protocol(port.protocol.as_deref()) == protocol(declared.protocol.as_deref())
        });
        for number in matching.filter_map(|slice_port| port(slice_port.port?)) {
            candidates.extend(slice_endpoints(slice, number, topology));
        }
    }

    topology.apply_hints(&mut candidates);
    sorted(candidates.into_iter().map(|hinted| hinted.endpoint).collect())
}

/// All endpoints, with port 0.
fn portless_endpoints(slices: &[Arc<EndpointSlice>], topology: &Topology<'_>) -> Vec<Endpoint> {
    sorted(slices.iter().flat_map(|slice| slice_endpoints(slice, 0, topology)).map(|hinted| hinted.endpoint).collect())
}

fn sorted(mut endpoints: Vec<Endpoint>) -> Vec<Endpoint> {
    endpoints.sort();
    endpoints.dedup_by(|a, b| (a.ip, a.port) == (b.ip, b.port));
    endpoints
}

/// An endpoint's name below its Service's. That of an imported endpoint is `HOST.CLUSTER`.
fn hostname(declared: Option<&str>, ip: IpAddr, cluster: Option<&str>) -> Option<String> {
    match (declared.filter(|hostname| !hostname.is_empty()), cluster) {
        (declared, None) => declared.map(str::to_owned),
        (Some(declared), Some(cluster)) => Some(format!("{declared}.{cluster}")),
        (None, Some(cluster)) => Some(format!("{}.{cluster}", ip.to_string().replace(['.', ':'], "-"))),
    }
}

fn slice_endpoints(slice: &EndpointSlice, number: u16, topology: &Topology<'_>) -> Vec<HintedEndpoint> {
    let labels = slice.metadata.labels.as_ref().filter(|_| topology.is_import);
    let cluster = labels.and_then(|labels| labels.get(SOURCE_CLUSTER_LABEL)).map(String::as_str);

    let mut hinted = Vec::new();
    let is_fqdn = slice.address_type == "FQDN";
    for endpoint in slice.endpoints.iter().flatten().filter(|_| !is_fqdn) {
        let conditions = endpoint.conditions.as_ref();
        // Absent means ready (discovery/v1 EndpointConditions).
        let ready = conditions.and_then(|conditions| conditions.ready).unwrap_or(true);
        let hints = endpoint.hints.clone().unwrap_or_default();
        let zones: Vec<String> = hints.for_zones.into_iter().flatten().map(|zone| zone.name).collect();
        let nodes: Vec<String> = hints.for_nodes.into_iter().flatten().map(|node| node.name).collect();

        let endpoints = addresses(&endpoint.addresses).into_iter().map(|ip| Endpoint {
            ip,
            port: number,
            local: endpoint.node_name.as_deref() == Some(topology.node),
            far: false,
            hostname: hostname(endpoint.hostname.as_deref(), ip, cluster),
            ready,
            // Absent means the same as `ready`.
            serving: conditions.and_then(|conditions| conditions.serving).unwrap_or(ready),
            terminating: conditions.and_then(|conditions| conditions.terminating).unwrap_or(false),
        });

        let node_name = endpoint.node_name.as_deref().unwrap_or_default();
        hinted.extend(endpoints.map(|endpoint| HintedEndpoint {
            endpoint,
            node_name: node_name.to_owned(),
            zones: zones.clone(),
            nodes: nodes.clone(),
        }));
    }

    hinted
}

/// An endpoint with its topology hints.
struct HintedEndpoint {
    endpoint: Endpoint,
    /// Empty if the endpoint names no node.
    node_name: String,
    zones: Vec<String>,
    nodes: Vec<String>,
}

/// This node's position in the topology.
struct Topology<'a> {
    cache: &'a ObjectCache,
    node: &'a str,
    zone: Option<&'a str>,
    /// This node's private network.
    network: Option<&'a str>,
    /// The Service implements a ServiceImport. Its endpoints in other clusters name no node.
    is_import: bool,
    /// The Service is an import with a `trafficDistribution`.
    prefers_own_cluster: bool,
}

impl Topology<'_> {
    /// Whether the node is unresponsive, or NAT separates it from this one.
    fn is_unreachable(&self, node: &str) -> bool {
        self.cache.is_unresponsive(node)
            || self.cache.node(node).is_some_and(|node| private_network(node) != self.network)
    }

    /// Marks the endpoints that this node's clients should avoid. Per IP family, these are:
    /// - endpoints on unreachable nodes, if there are others;
    /// - endpoints in other clusters, if the Service prefers this one and it has any;
    /// - endpoints hinted for other nodes or zones, if all ready endpoints have hints and one is hinted for this node
    ///   or zone.
    fn apply_hints(&self, all: &mut [HintedEndpoint]) {
        for ipv4 in [true, false] {
            let family = |hinted: &HintedEndpoint| hinted.endpoint.ready && hinted.endpoint.ip.is_ipv4() == ipv4;
            let silent = |hinted: &HintedEndpoint| !hinted.endpoint.local && self.is_unreachable(&hinted.node_name);
            let any_responsive = all.iter().any(|hinted| family(hinted) && !silent(hinted));
            let usable = |hinted: &HintedEndpoint| family(hinted) && !(any_responsive && silent(hinted));

            let remote = |hinted: &HintedEndpoint| hinted.node_name.is_empty();
            let skip_remote = self.prefers_own_cluster && all.iter().any(|hinted| usable(hinted) && !remote(hinted));
            let counts = |hinted: &HintedEndpoint| usable(hinted) && !(skip_remote && remote(hinted));

            let node = |hinted: &HintedEndpoint| hinted.nodes.iter().any(|node| node == self.node);
            let zone = |hinted: &HintedEndpoint| hinted.zones.iter().any(|zone| Some(zone.as_str()) == self.zone);
            let ready: Vec<&HintedEndpoint> = all.iter().filter(|hinted| counts(hinted)).collect();
            let by_node =
                ready.iter().all(|hinted| !hinted.nodes.is_empty()) && ready.iter().any(|hinted| node(hinted));
            let by_zone =
                ready.iter().all(|hinted| !hinted.zones.is_empty()) && ready.iter().any(|hinted| zone(hinted));

            for hinted in all.iter_mut().filter(|hinted| family(hinted)) {
                hinted.endpoint.far = !counts(hinted) || if by_node { !node(hinted) } else { by_zone && !zone(hinted) };
            }
        }
    }
}

pub fn zone<'a>(cache: &'a ObjectCache, node: &str) -> Option<&'a str> {
    let labels = cache.node(node)?.metadata.labels.as_ref()?;
    labels.get("topology.kubernetes.io/zone").map(String::as_str)
}

fn affinity(service: &Service) -> Affinity {
    let spec = service.spec.as_ref();
    if spec.and_then(|spec| spec.session_affinity.as_deref()) != Some("ClientIP") {
        return Affinity::None;
    }
    let config =
        spec.and_then(|spec| spec.session_affinity_config.as_ref()).and_then(|config| config.client_ip.as_ref());
    let seconds = config.and_then(|config| config.timeout_seconds).and_then(|seconds| u32::try_from(seconds).ok());
    Affinity::ClientIp(seconds.unwrap_or(DEFAULT_AFFINITY_SECONDS))
}

/// The clients that may reach the load balancer's addresses. An invalid range matches no client: dropping it could
/// leave the list empty, which allows all.
fn source_ranges(service: &Service) -> Vec<IpNet> {
    let field = service.spec.iter().flat_map(|spec| spec.load_balancer_source_ranges.iter().flatten());
    let mut texts: Vec<&str> = field.map(String::as_str).collect();
    if texts.is_empty() {
        let annotation = service.metadata.annotations.as_ref().and_then(|all| all.get(SOURCE_RANGES_ANNOTATION));
        texts.extend(annotation.iter().flat_map(|text| text.split(',')).filter(|text| !text.trim().is_empty()));
    }

    let deny_all = [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)].map(IpNet::from);
    let parse = |text: &str| match text.trim().parse::<IpNet>() {
        Ok(range) => vec![range],
        Err(_) => {
            let namespace = service.metadata.namespace.as_deref();
            let name = service.metadata.name.as_deref();
            tracing::warn!(
                namespace,
                service = name,
                range = text,
                "invalid source range of a load balancer; it admits no client"
            );
            deny_all.to_vec()
        }
    };

    texts.into_iter().flat_map(parse).collect()
}

/// The entry for a Service as seen from `node`; `None` if the Service does not exist.
pub fn service_entry(cache: &ObjectCache, name: &Name, node: &str) -> Option<ServiceEntry> {
    let service = cache.service(name)?;
    let spec = service.spec.as_ref()?;

    let headless = spec.cluster_ip.as_deref() == Some("None");
    let for_dns_only =
        |slice: &EndpointSlice| slice.metadata.labels.iter().any(|labels| labels.contains_key(HEADLESS_LABEL));
    let slices: Vec<Arc<EndpointSlice>> =
        cache.slices(name).filter(|slice| headless || !for_dns_only(slice)).cloned().collect();

    let mut ips: Vec<&String> = spec.cluster_ips.iter().flatten().collect();
    ips.extend(spec.cluster_ip.iter().filter(|_| spec.cluster_ips.is_none()));

    let load_balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    // Traffic from a `Proxy` mode load balancer arrives at the node ports.
    let ingresses = load_balancer.into_iter().flat_map(|status| status.ingress.iter().flatten());
    let load_balancer = ingresses
        .filter(|ingress| ingress.ip_mode.as_deref() != Some("Proxy"))
        .filter_map(|ingress| ingress.ip.as_ref());

    let network = cache.node(node).and_then(|own| private_network(own));
    let is_import = is_derived_name(&name.1);
    let prefers_own_cluster = is_import && spec.traffic_distribution.is_some();
    let topology = Topology { cache, node, zone: zone(cache, node), network, is_import, prefers_own_cluster };
    let local = |policy: &Option<String>| policy.as_deref() == Some("Local");

    let ports = spec.ports.as_deref().unwrap_or_default().iter().filter_map(|declared| {
        Some(ServicePort {
            name: declared.name.clone().unwrap_or_default(),
            protocol: protocol(declared.protocol.as_deref()),
            port: port(declared.port)?,
            node_port: declared.node_port.and_then(port),
            endpoints: endpoints(declared, &slices, &topology),
        })
    });
    let mut ports: Vec<ServicePort> = ports.collect();

    if headless && (ports.is_empty() || is_import) {
        // A headless Service needs no ports; its endpoints still get DNS names. So do those of a cluster that has none
        // of an import's ports.
        let endpoints = portless_endpoints(&slices, &topology);
        ports.push(ServicePort { name: String::new(), protocol: Protocol::Tcp, port: 0, node_port: None, endpoints });
    }

    Some(ServiceEntry {
        namespace: name.0.clone(),
        name: name.1.clone(),
        cluster_ips: addresses(ips),
        external_ips: addresses(spec.external_ips.iter().flatten()),
        balanced_ips: addresses(load_balancer),
        sources: source_ranges(service),
        external_name: spec.external_name.clone().filter(|_| spec.type_.as_deref() == Some("ExternalName")),
        affinity: affinity(service),
        internal_local: local(&spec.internal_traffic_policy),
        external_local: local(&spec.external_traffic_policy),
        publish_not_ready: spec.publish_not_ready_addresses.unwrap_or(false),
        grown: false,
        foreign: SKIP_PROXY_LABELS
            .iter()
            .any(|label| service.metadata.labels.iter().any(|labels| labels.contains_key(*label))),
        ports,
    })
}
