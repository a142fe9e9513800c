//! Load balancer IP reservations. Each IP in a Service's status that is from this cluster's pools is reserved by a key
//! that the API does not serve. IPs from external load balancers are not tracked.

use crate::allocator::internal_reservation;
use crate::config::ApiConfig;
use crate::write::Target;
use raftsman_api::load_balancer::{RESERVATIONS, Reservation, addresses, sharing_key};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Cause;
use raftsman_state::{Compare, Key, Op, Resource, View};
use serde_json::{Value, json};
use std::net::IpAddr;

fn key(ip: IpAddr) -> Key {
    Key::new(&Resource::from(RESERVATIONS), "", &ip.to_string())
}

/// The reservation of an IP, if any.
fn holder(view: &View, ip: IpAddr) -> Option<Reservation> {
    serde_json::from_slice(&view.get(&key(ip))?.json()).ok()
}

/// The keys of the IPs in a Service's status that are reserved for that Service.
pub(super) fn reserved_keys(view: &View, target: &Target, service: &Value) -> Vec<Key> {
    let is_own = |ip: &IpAddr| {
        holder(view, *ip).is_some_and(|reservation| reservation.belongs_to(&target.namespace, &target.name))
    };
    addresses(service).into_iter().filter(is_own).map(key).collect()
}

/// Returns reservations for the IPs that are new in a Service's status.
pub(super) fn allocate(
    view: &View,
    config: &ApiConfig,
    target: &Target,
    old: Option<&Value>,
    service: &Value,
) -> Result<Vec<(Compare, Op)>, Cause> {
    let mut reserved = Vec::new();
    let old_ips = old.map(addresses).unwrap_or_default();
    let shares = sharing_key(|name| meta::annotation(service, name)).is_some();

    for (index, ip) in addresses(service).into_iter().enumerate() {
        match holder(view, ip) {
            Some(reservation) if reservation.belongs_to(&target.namespace, &target.name) => {}
            // The controller checks sharing keys and ports, and withdraws the IP from a Service that can no longer
            // share it after an edit.
            Some(reservation) if old_ips.contains(&ip) || (shares && reservation.namespace == *target.namespace) => {}
            Some(Reservation { namespace, service, .. }) => {
                let field = format!("status.loadBalancer.ingress[{index}].ip");
                return Err(Cause::invalid(
                    field,
                    ip.to_string(),
                    format!("already allocated to service {namespace}/{service}"),
                ));
            }
            None if config.load_balancer.range_containing(ip).is_some() => {
                reserved.push(internal_reservation(
                    key(ip),
                    &json!({ "namespace": target.namespace, "service": target.name }),
                ));
            }
            None => {}
        }
    }

    Ok(reserved)
}
