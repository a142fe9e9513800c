//! IP sharing between Services of one namespace that have the same sharing key and different ports.
//!
//! One of them holds the reservation, which also determines the announcing node. The others only list the IP in their
//! status.

use super::error::{AllocationError, SharingConflict};
use super::index::{ServiceIndex, Term};
use super::{managed_service, status_ips};
use k8s_openapi::api::core::v1::Service;
use raftsman_api::load_balancer::{Reservation, sharing_key};
use raftsman_reconciler::objects::{self, SERVICES};
use raftsman_state::Key;
use raftsman_state::View;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;

pub(super) fn key(service: &Service) -> Option<&str> {
    sharing_key(|name| service.metadata.annotations.as_ref()?.get(name).map(String::as_str))
}

/// The addresses of the Services that have the same key.
pub(super) fn addresses(view: &View, services: &ServiceIndex, service: &Service) -> Vec<IpAddr> {
    let Some(own_key) = key(service) else { return Vec::new() };
    let namespace = service.metadata.namespace.as_deref().unwrap_or_default();

    let peers = services.find(view, Term::SharesIn(namespace)).into_iter().filter_map(|peer| managed_service(peer));
    peers.filter(|peer| key(peer) == Some(own_key)).flat_map(|peer| parsed_status_ips(&peer)).collect()
}

/// Checks that `service` may use an IP that is reserved by `holder`, another Service, or is unreserved.
pub(super) fn check(
    view: &View,
    services: &ServiceIndex,
    service: &Service,
    ip: IpAddr,
    holder: Option<&Reservation>,
) -> Result<(), AllocationError> {
    let holder_service = |reservation: &Reservation| {
        let stored_holder =
            objects::get::<Service>(view, &Key::new(&SERVICES, &reservation.namespace, &reservation.service));
        stored_holder.map(|(_, holder)| holder).ok_or_else(|| AllocationError::Reserved {
            ip,
            namespace: reservation.namespace.clone(),
            name: reservation.service.clone(),
        })
    };
    let holder_service = holder.map(holder_service).transpose()?;

    // Between two reservations, the address still belongs to those that shared it, in whichever namespace they are.
    let sharers = services.find(view, Term::SharesAddress(ip)).into_iter();
    let sharers = sharers
        .filter(|other| holder.is_none_or(|reservation| reservation.namespace == other.key.namespace()))
        .filter_map(|other| managed_service(other));

    // Of two that conflict on an address that both use, the older one stays.
    let uses_it = parsed_status_ips(service).contains(&ip);
    let has_priority = |other: &Arc<Service>| !uses_it || seniority(other) < seniority(service);
    for other in holder_service.into_iter().chain(sharers.filter(has_priority)) {
        if let Some(source) = conflict(service, &other) {
            let namespace = other.metadata.namespace.clone().unwrap_or_default();
            let name = other.metadata.name.clone().unwrap_or_default();
            return Err(AllocationError::NotShareable { ip, namespace, name, source });
        }
    }

    Ok(())
}

/// The Service's ports as `status.loadBalancer.ingress[].ports` lists them.
pub(super) fn port_statuses(service: &Service) -> Vec<Value> {
    ports(service).map(|(protocol, port)| json!({ "port": port, "protocol": protocol })).collect()
}

fn conflict(candidate: &Service, other: &Service) -> Option<SharingConflict> {
    if candidate.metadata.namespace != other.metadata.namespace
        || key(candidate).is_none()
        || key(candidate) != key(other)
    {
        return Some(SharingConflict::DifferentKey);
    }

    if let Some((protocol, port)) = ports(candidate).find(|port| ports(other).any(|taken| taken == *port)) {
        return Some(SharingConflict::SamePort { protocol: protocol.to_owned(), port });
    }

    // One node announces the address, and with `Local` it needs an endpoint of each Service.
    let is_local = |service: &Service| {
        service.spec.as_ref().is_some_and(|spec| spec.external_traffic_policy.as_deref() == Some("Local"))
    };
    let selector = |service: &Service| service.spec.as_ref().and_then(|spec| spec.selector.clone());
    let compatible =
        is_local(candidate) == is_local(other) && (!is_local(candidate) || selector(candidate) == selector(other));
    (!compatible).then_some(SharingConflict::TrafficPolicy)
}

fn ports(service: &Service) -> impl Iterator<Item = (&str, i32)> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports.map(|port| (port.protocol.as_deref().unwrap_or("TCP"), port.port))
}

pub(super) fn parsed_status_ips(service: &Service) -> Vec<IpAddr> {
    status_ips(service).into_iter().filter_map(|ip| ip.parse().ok()).collect()
}

/// Orders Services from the oldest to the newest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Seniority<'a> {
    created_second: Option<i64>,
    namespace: &'a str,
    name: &'a str,
}

fn seniority(service: &Service) -> Seniority<'_> {
    let metadata = &service.metadata;

    Seniority {
        created_second: metadata.creation_timestamp.as_ref().map(|time| time.0.as_second()),
        namespace: metadata.namespace.as_deref().unwrap_or_default(),
        name: metadata.name.as_deref().unwrap_or_default(),
    }
}
