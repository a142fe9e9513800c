//! Services and endpoint slices as the network room wants them. Pure.

use crate::world::{Name, World};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Service, ServicePort as DeclaredPort};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use raftsman_network::border::{Affinity, Endpoint, Protocol, ServiceEntry, ServicePort};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

const AFFINITY_SECONDS: u32 = 10_800;
/// Services with one of these labels are not kube-proxy's, nor ours.
const FOREIGN: [&str; 2] = ["service.kubernetes.io/service-proxy-name", HEADLESS];
/// Slices with this label are for DNS only.
const HEADLESS: &str = "service.kubernetes.io/headless";
/// The older form of `spec.loadBalancerSourceRanges`, which counts where that field is empty.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

fn protocol(name: Option<&str>) -> Protocol {
    match name {
        Some("UDP") => Protocol::Udp,
        Some("SCTP") => Protocol::Sctp,
        _ => Protocol::Tcp,
    }
}

fn addresses<'a>(texts: impl IntoIterator<Item = &'a String>) -> Vec<IpAddr> {
    let mut found: Vec<IpAddr> = texts.into_iter().filter_map(|text| text.parse().ok()).collect();
    found.dedup();
    found
}

fn port(number: i32) -> Option<u16> {
    u16::try_from(number).ok().filter(|port| *port != 0)
}

/// The endpoints of one service port: those slice ports that have its name.
fn endpoints(declared: &DeclaredPort, slices: &[Arc<EndpointSlice>], here: &Here<'_>) -> Vec<Endpoint> {
    let name = declared.name.as_deref().unwrap_or_default();
    let mut found = Vec::new();
    for slice in slices {
        let ports = slice.ports.as_deref().unwrap_or_default();
        let matching = ports.iter().filter(|port| {
            port.name.as_deref().unwrap_or_default() == name
                && protocol(port.protocol.as_deref()) == protocol(declared.protocol.as_deref())
        });
        for number in matching.filter_map(|found| port(found.port?)) {
            found.extend(at_port(slice, number, here.node));
        }
    }
    here.judge(&mut found);
    sorted(found.into_iter().map(|hinted| hinted.endpoint).collect())
}

/// All endpoints, at no port.
fn unported(slices: &[Arc<EndpointSlice>], node: &str) -> Vec<Endpoint> {
    sorted(slices.iter().flat_map(|slice| at_port(slice, 0, node)).map(|hinted| hinted.endpoint).collect())
}

fn sorted(mut endpoints: Vec<Endpoint>) -> Vec<Endpoint> {
    endpoints.sort();
    endpoints.dedup_by(|a, b| (a.ip, a.port) == (b.ip, b.port));
    endpoints
}

fn at_port(slice: &EndpointSlice, number: u16, node: &str) -> Vec<Hinted> {
    let mut found = Vec::new();
    let named = slice.address_type == "FQDN";
    for endpoint in slice.endpoints.iter().flatten().filter(|_| !named) {
        let conditions = endpoint.conditions.as_ref();
        // Absent means ready (discovery/v1 EndpointConditions).
        let ready = conditions.and_then(|conditions| conditions.ready).unwrap_or(true);
        let hints = endpoint.hints.clone().unwrap_or_default();
        let zones: Vec<String> = hints.for_zones.into_iter().flatten().map(|zone| zone.name).collect();
        let nodes: Vec<String> = hints.for_nodes.into_iter().flatten().map(|node| node.name).collect();
        let endpoints = addresses(&endpoint.addresses).into_iter().map(|ip| Endpoint {
            ip,
            port: number,
            local: endpoint.node_name.as_deref() == Some(node),
            far: false,
            hostname: endpoint.hostname.clone().filter(|hostname| !hostname.is_empty()),
            ready,
            // Absent means as ready.
            serving: conditions.and_then(|conditions| conditions.serving).unwrap_or(ready),
            terminating: conditions.and_then(|conditions| conditions.terminating).unwrap_or(false),
        });
        let on = endpoint.node_name.as_deref().unwrap_or_default();
        found.extend(endpoints.map(|endpoint| Hinted {
            endpoint,
            on: on.to_owned(),
            zones: zones.clone(),
            nodes: nodes.clone(),
        }));
    }
    found
}

/// An endpoint and the clients that it is meant for.
struct Hinted {
    endpoint: Endpoint,
    /// The node that it runs on, if it says so.
    on: String,
    zones: Vec<String>,
    nodes: Vec<String>,
}

/// Where this node's clients are.
struct Here<'a> {
    world: &'a World,
    node: &'a str,
    zone: Option<&'a str>,
}

impl Here<'_> {
    /// Says which endpoints are not meant for this node's clients. Of each family: those on machines that do not answer, if there are
    /// others; and those for others' clients, if all that are ready say whom they are for, and one says that it is for them.
    fn judge(&self, all: &mut [Hinted]) {
        for ipv4 in [true, false] {
            let family = |one: &Hinted| one.endpoint.ready && one.endpoint.ip.is_ipv4() == ipv4;
            let silent = |one: &Hinted| !one.endpoint.local && self.world.is_silent(&one.on);
            let answers = all.iter().any(|one| family(one) && !silent(one));
            let counts = |one: &Hinted| family(one) && !(answers && silent(one));
            let node = |one: &Hinted| one.nodes.iter().any(|node| node == self.node);
            let zone = |one: &Hinted| one.zones.iter().any(|zone| Some(zone.as_str()) == self.zone);
            let ready: Vec<&Hinted> = all.iter().filter(|one| counts(one)).collect();
            let by_node = ready.iter().all(|one| !one.nodes.is_empty()) && ready.iter().any(|one| node(one));
            let by_zone = ready.iter().all(|one| !one.zones.is_empty()) && ready.iter().any(|one| zone(one));
            for one in all.iter_mut().filter(|one| family(one)) {
                one.endpoint.far = !counts(one) || if by_node { !node(one) } else { by_zone && !zone(one) };
            }
        }
    }
}

/// A node's zone.
pub fn zone<'a>(world: &'a World, node: &str) -> Option<&'a str> {
    let labels = world.node(node)?.metadata.labels.as_ref()?;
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
    Affinity::ClientIp(seconds.unwrap_or(AFFINITY_SECONDS))
}

/// The clients that may reach the load balancer's addresses. A range that does not parse admits nobody: left out, it could leave the
/// list empty, which admits everybody.
fn source_ranges(service: &Service) -> Vec<IpNet> {
    let field = service.spec.iter().flat_map(|spec| spec.load_balancer_source_ranges.iter().flatten());
    let mut texts: Vec<&str> = field.map(String::as_str).collect();
    if texts.is_empty() {
        let annotation = service.metadata.annotations.as_ref().and_then(|all| all.get(SOURCE_RANGES));
        texts.extend(annotation.iter().flat_map(|text| text.split(',')).filter(|text| !text.trim().is_empty()));
    }
    let nobody = [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)].map(IpNet::from);
    let parse = |text: &str| match text.trim().parse::<IpNet>() {
        Ok(range) => vec![range],
        Err(_) => {
            let (namespace, name) = (service.metadata.namespace.as_deref(), service.metadata.name.as_deref());
            tracing::warn!(
                namespace,
                service = name,
                range = text,
                "invalid source range of a load balancer; it admits no client"
            );
            nobody.to_vec()
        }
    };
    texts.into_iter().flat_map(parse).collect()
}

/// One service as the node called `node` serves it; `None` if there is no such service.
pub fn entry(world: &World, name: &Name, node: &str) -> Option<ServiceEntry> {
    let service = world.service(name)?;
    let spec = service.spec.as_ref()?;
    let headless = spec.cluster_ip.as_deref() == Some("None");
    let for_dns_only = |slice: &EndpointSlice| slice.metadata.labels.iter().any(|labels| labels.contains_key(HEADLESS));
    let slices: Vec<Arc<EndpointSlice>> =
        world.slices(name).filter(|slice| headless || !for_dns_only(slice)).cloned().collect();
    let mut ips: Vec<&String> = spec.cluster_ips.iter().flatten().collect();
    ips.extend(spec.cluster_ip.iter().filter(|_| spec.cluster_ips.is_none()));
    let balanced = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    // What comes by a proxy comes to the node ports.
    let points = balanced.into_iter().flat_map(|status| status.ingress.iter().flatten());
    let balanced = points.filter(|at| at.ip_mode.as_deref() != Some("Proxy")).filter_map(|at| at.ip.as_ref());
    let here = Here { world, node, zone: zone(world, node) };
    let local = |policy: &Option<String>| policy.as_deref() == Some("Local");
    let ports = spec.ports.as_deref().unwrap_or_default().iter().filter_map(|declared| {
        Some(ServicePort {
            name: declared.name.clone().unwrap_or_default(),
            protocol: protocol(declared.protocol.as_deref()),
            port: port(declared.port)?,
            node_port: declared.node_port.and_then(port),
            endpoints: endpoints(declared, &slices, &here),
        })
    });
    let mut ports: Vec<ServicePort> = ports.collect();
    if ports.is_empty() && headless {
        // A headless service needs no ports; its endpoints have names all the same.
        let endpoints = unported(&slices, node);
        ports.push(ServicePort { name: String::new(), protocol: Protocol::Tcp, port: 0, node_port: None, endpoints });
    }
    Some(ServiceEntry {
        namespace: name.0.clone(),
        name: name.1.clone(),
        cluster_ips: addresses(ips),
        external_ips: addresses(spec.external_ips.iter().flatten()),
        balanced_ips: addresses(balanced),
        sources: source_ranges(service),
        external_name: spec.external_name.clone().filter(|_| spec.type_.as_deref() == Some("ExternalName")),
        affinity: affinity(service),
        internal_local: local(&spec.internal_traffic_policy),
        external_local: local(&spec.external_traffic_policy),
        publish_not_ready: spec.publish_not_ready_addresses.unwrap_or(false),
        grown: false,
        foreign: FOREIGN.iter().any(|label| service.metadata.labels.iter().any(|labels| labels.contains_key(*label))),
        ports,
    })
}
