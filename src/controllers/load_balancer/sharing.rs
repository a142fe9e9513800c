//! Several Services on one address: those of one namespace with the same sharing key and different ports.
//!
//! One of them holds the reservation, which also decides the node that announces the address. The others only name it in their status.

use super::{named, ours};
use crate::Key;
use crate::objects::{self, SERVICES};
use k8s_openapi::api::core::v1::Service;
use raftsman_api::load_balancer::{Reservation, SHARING_ANNOTATIONS, sharing_key};
use raftsman_state::View;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;

pub(super) fn key(service: &Service) -> Option<&str> {
    sharing_key(|name| service.metadata.annotations.as_ref()?.get(name).map(String::as_str))
}

/// The addresses of the Services that have the same key.
pub(super) fn addresses(view: &View, service: &Service) -> Vec<IpAddr> {
    let Some(own_key) = key(service) else { return Vec::new() };
    let peers = view.list(&SERVICES, service.metadata.namespace.as_deref()).filter_map(ours);
    peers.filter(|peer| key(peer) == Some(own_key)).flat_map(|peer| named_addresses(&peer)).collect()
}

/// Checks that `service` may use an address that `holder`, another Service, has reserved, or that nobody has.
pub(super) fn check(view: &View, service: &Service, ip: IpAddr, holder: Option<&Reservation>) -> Result<(), String> {
    let holding = |held: &Reservation| {
        let found = objects::get::<Service>(view, &Key::new(&SERVICES, &held.namespace, &held.service));
        found
            .map(|(_, holder)| holder)
            .ok_or_else(|| format!("address {ip} is service {}/{}'s", held.namespace, held.service))
    };
    let holding = holder.map(holding).transpose()?;
    // Between two reservations, the address still belongs to those that shared it, in whichever namespace they are.
    let sharers = view.list(&SERVICES, holder.map(|held| held.namespace.as_str())).filter_map(ours);
    let sharers = sharers.filter(|other| key(other).is_some() && named_addresses(other).contains(&ip));
    // Of two that conflict on an address that both use, the older one stays.
    let uses_it = named_addresses(service).contains(&ip);
    let goes_first = |other: &Arc<Service>| !uses_it || seniority(other) < seniority(service);
    for other in holding.into_iter().chain(sharers.filter(goes_first)) {
        if let Some(conflict) = conflict(service, &other) {
            let (_, namespace, name) = seniority(&other);
            return Err(format!("address {ip} is service {namespace}/{name}'s, and {conflict}"));
        }
    }
    Ok(())
}

/// The Service's ports as `status.loadBalancer.ingress[].ports` lists them.
pub(super) fn port_statuses(service: &Service) -> Vec<Value> {
    ports(service).map(|(protocol, port)| json!({ "port": port, "protocol": protocol })).collect()
}

fn conflict(one: &Service, other: &Service) -> Option<String> {
    if one.metadata.namespace != other.metadata.namespace || key(one).is_none() || key(one) != key(other) {
        let annotation = SHARING_ANNOTATIONS[0];
        return Some(format!("only Services of one namespace with the same annotation {annotation} share an address"));
    }
    if let Some((protocol, port)) = ports(one).find(|port| ports(other).any(|taken| taken == *port)) {
        return Some(format!("both Services use {protocol} port {port}"));
    }
    // One node announces the address, and with `Local` it needs an endpoint of each Service.
    let is_local = |service: &Service| {
        service.spec.as_ref().is_some_and(|spec| spec.external_traffic_policy.as_deref() == Some("Local"))
    };
    let selector = |service: &Service| service.spec.as_ref().and_then(|spec| spec.selector.clone());
    let fits = is_local(one) == is_local(other) && (!is_local(one) || selector(one) == selector(other));
    (!fits).then(|| "sharing it needs the same externalTrafficPolicy, and with Local the same selector".to_owned())
}

fn ports(service: &Service) -> impl Iterator<Item = (&str, i32)> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports.map(|port| (port.protocol.as_deref().unwrap_or("TCP"), port.port))
}

fn named_addresses(service: &Service) -> Vec<IpAddr> {
    named(service).into_iter().filter_map(|ip| ip.parse().ok()).collect()
}

/// Creation time, namespace and name.
fn seniority(service: &Service) -> (Option<i64>, &str, &str) {
    let metadata = &service.metadata;
    let created = metadata.creation_timestamp.as_ref().map(|time| time.0.as_second());
    (created, metadata.namespace.as_deref().unwrap_or_default(), metadata.name.as_deref().unwrap_or_default())
}
