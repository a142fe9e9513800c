//! Addresses of load balancers: those of this cluster's pools that a Service's status names are each reserved by a key that the
//! API does not serve. Addresses that somebody else's load balancer gives are his own matter.

use crate::config::ApiConfig;
use crate::unique::hidden;
use crate::write::Target;
use raftsman_api::load_balancer::{RESERVATIONS, Reservation, addresses, sharing_key};
use raftsman_api::meta;
use raftsman_api::status::Cause;
use raftsman_state::{Compare, Key, Op, Resource, View};
use serde_json::{Value, json};
use std::net::IpAddr;

fn key(ip: IpAddr) -> Key {
    Key::new(&Resource::from(RESERVATIONS), "", &ip.to_string())
}

/// Who has an address.
fn holder(view: &View, ip: IpAddr) -> Option<Reservation> {
    serde_json::from_slice(&view.get(&key(ip))?.json).ok()
}

/// The keys of the addresses that a Service's status names and that are its own.
pub(super) fn held(view: &View, target: &Target, service: &Value) -> Vec<Key> {
    let own = |ip: &IpAddr| holder(view, *ip).is_some_and(|held| held.is_of(&target.namespace, &target.name));
    addresses(service).into_iter().filter(own).map(key).collect()
}

/// The reservations of addresses that are new in a Service's status.
pub(super) fn allocate(
    view: &View,
    config: &ApiConfig,
    target: &Target,
    old: Option<&Value>,
    service: &Value,
) -> Result<Vec<(Compare, Op)>, Cause> {
    let mut reserved = Vec::new();
    let named_before = old.map(addresses).unwrap_or_default();
    let shares = sharing_key(|name| meta::annotation(service, name)).is_some();
    for (index, ip) in addresses(service).into_iter().enumerate() {
        match holder(view, ip) {
            Some(held) if held.is_of(&target.namespace, &target.name) => {}
            // The controller checks keys and ports, and withdraws the address from a Service that an edit has made unfit to share.
            Some(held) if named_before.contains(&ip) || (shares && held.namespace == *target.namespace) => {}
            Some(Reservation { namespace, service, .. }) => {
                let field = format!("status.loadBalancer.ingress[{index}].ip");
                return Err(Cause::invalid(field, ip.to_string(), format!("service {namespace}/{service} has it")));
            }
            None if config.load_balancer.range_of(ip).is_some() => {
                reserved.push(hidden(key(ip), &json!({ "namespace": target.namespace, "service": target.name })));
            }
            None => {}
        }
    }
    Ok(reserved)
}
