//! Services, and the addresses of the pods behind them.

use crate::plan::table::{Backend, Protocol};
use crate::plan::world::{Name, World};
use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// The label that ties a slice to its Service.
pub const SERVICE_LABEL: &str = "kubernetes.io/service-name";

/// How a port is named.
#[derive(Debug, Clone, Copy)]
pub enum PortName<'a> {
    /// By its number.
    Number(i32),
    /// By its name.
    Name(&'a str),
}

/// The backend that a Service's port is. `None`: there is no such Service or port.
pub fn backend(world: &World, service: Name, port: PortName<'_>) -> Option<Backend> {
    let found = ports(world.services.get(&service)?).iter().find(|found| match port {
        PortName::Number(number) => found.port == number,
        PortName::Name(name) => found.name.as_deref() == Some(name),
    })?;
    let protocol = match found.app_protocol.as_deref() {
        Some("kubernetes.io/h2c" | "h2c" | "grpc") => Protocol::H2c,
        _ => Protocol::Http,
    };
    Some(Backend { service, port: u16::try_from(found.port).ok()?, protocol })
}

/// Whether a Service is an alias of a DNS name. The proxy does not follow those: they would let anybody who may create a Service
/// publish whatever the proxy's pods can reach, in any namespace.
pub fn is_external_name(world: &World, service: &Name) -> bool {
    let spec = world.services.get(service).and_then(|service| service.spec.as_ref());
    spec.is_some_and(|spec| spec.type_.as_deref() == Some("ExternalName"))
}

fn ports(service: &Service) -> &[ServicePort] {
    service.spec.as_ref().and_then(|spec| spec.ports.as_deref()).unwrap_or_default()
}

/// Where a backend's pods listen: those that are ready, or, if none is, those that end and still serve.
pub fn endpoints(world: &World, backend: &Backend) -> Vec<SocketAddr> {
    let Some(service) = world.services.get(&backend.service) else { return Vec::new() };
    let Some(port) = ports(service).iter().find(|port| port.port == i32::from(backend.port)) else { return Vec::new() };
    let name = port.name.as_deref().unwrap_or_default();
    let slices = || world.slices.get(&backend.service).into_iter().flat_map(|slices| slices.values());
    let ready = |slice: &EndpointSlice| addresses(slice, name, |ready, _| ready);
    let found: BTreeSet<SocketAddr> = slices().flat_map(|slice| ready(slice)).collect();
    if !found.is_empty() {
        return found.into_iter().collect();
    }
    let ending = |slice: &EndpointSlice| addresses(slice, name, |_, serving| serving);
    slices().flat_map(|slice| ending(slice)).collect::<BTreeSet<_>>().into_iter().collect()
}

fn addresses(slice: &EndpointSlice, name: &str, wanted: impl Fn(bool, bool) -> bool) -> Vec<SocketAddr> {
    let ports = slice.ports.iter().flatten().filter(|port| port.name.as_deref().unwrap_or_default() == name);
    let ports: Vec<u16> = ports.filter_map(|port| u16::try_from(port.port?).ok()).collect();
    let endpoints = slice.endpoints.iter().flatten().filter(|endpoint| {
        let conditions = endpoint.conditions.clone().unwrap_or_default();
        let ready = conditions.ready.unwrap_or(true);
        wanted(ready, conditions.serving.unwrap_or(ready))
    });
    let ips = endpoints.filter_map(|endpoint| endpoint.addresses.first()?.parse::<IpAddr>().ok());
    ips.flat_map(|ip| ports.iter().map(move |port| SocketAddr::new(ip, *port))).collect()
}
