//! Node port allocation. Each port is reserved by a key that the API does not serve.

use super::{allocates_node_ports, may_have_node_ports, probe_order};
use crate::allocator::internal_reservation;
use crate::config::ApiConfig;
use crate::write::Target;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, copy, list_mut, remove, set};
use raftsman_state::{Compare, Key, Op, Resource, View};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const RESOURCE: &str = "raftsman/nodeports";

const HEALTH_CHECK_PORT: &str = "spec.healthCheckNodePort";

/// Whether load balancers probe each node for local endpoints.
fn needs_health_check(service: &Value) -> bool {
    service.text("spec.type") == "LoadBalancer" && service.text("spec.externalTrafficPolicy") == "Local"
}

fn key(port: u16) -> Key {
    Key::new(&Resource::from(RESOURCE), "", &port.to_string())
}

fn ports(service: &Value) -> BTreeSet<u16> {
    if !may_have_node_ports(service) {
        return BTreeSet::new();
    }
    let given = service.list("spec.ports").iter().filter_map(|port| port.int("nodePort"));
    let given = given.chain(service.int(HEALTH_CHECK_PORT).filter(|_| needs_health_check(service)));
    given.filter_map(|port| u16::try_from(port).ok()).filter(|port| *port > 0).collect()
}

/// The keys of a Service's node ports.
pub(super) fn reserved_keys(service: &Value) -> Vec<Key> {
    ports(service).into_iter().map(key).collect()
}

/// An update keeps the node ports of ports with the same name. A change to a type without node ports drops them.
pub(super) fn carry_over(old: &Value, service: &mut Value) {
    if needs_health_check(old) && needs_health_check(service) && service.int(HEALTH_CHECK_PORT).unwrap_or(0) == 0 {
        copy(service, old, HEALTH_CHECK_PORT);
    }
    let by_name = |name: &str| {
        let found = old.list("spec.ports").iter().find(|port| port.text("name") == name);
        found.and_then(|port| port.int("nodePort")).filter(|port| *port > 0)
    };
    let (had, has) = (allocates_node_ports(old), allocates_node_ports(service));
    for port in list_mut(service, "spec.ports") {
        let kept = by_name(port.text("name"));
        let given = port.int("nodePort").filter(|port| *port > 0);
        if had && has && given.is_none() {
            if let Some(kept) = kept {
                set(port, "nodePort", kept);
            }
        } else if had && !has && given == kept {
            remove(port, "nodePort");
        }
    }
}

/// Assigns missing node ports, and returns reservations for those that the old object did not have.
pub(super) fn allocate(
    view: &View,
    config: &ApiConfig,
    target: &Target,
    old: Option<&Value>,
    service: &mut Value,
) -> Result<Vec<(Compare, Op)>, Cause> {
    let before = old.map(ports).unwrap_or_default();
    let auto_allocate = allocates_node_ports(service);
    let mut assigned = ports(service);
    let mut seen: Vec<(u16, String)> = Vec::new();
    for (index, port) in service.list("spec.ports").iter().enumerate() {
        let Some(given) = port.int("nodePort").filter(|given| *given != 0) else {
            continue;
        };
        let field = format!("spec.ports[{index}].nodePort");
        if !may_have_node_ports(service) {
            return Err(Cause::forbidden(
                field,
                format!("may not be used when `type` is '{}'", service.text("spec.type")),
            ));
        }
        let (first, last) = config.node_ports;
        let invalid = |message: String| Cause::invalid(field.clone(), given, message);
        let number = u16::try_from(given).ok().filter(|number| (first..=last).contains(number));
        let Some(number) = number else {
            return Err(invalid(format!(
                "provided port is not in the valid range. The range of valid ports is {first}-{last}"
            )));
        };
        let protocol = port.text("protocol").to_owned();
        if seen.contains(&(number, protocol.clone())) {
            return Err(Cause::duplicate(field, given));
        }
        seen.push((number, protocol));
        if !before.contains(&number) && view.get(&key(number)).is_some() {
            return Err(invalid("provided port is already allocated".to_owned()));
        }
    }
    if needs_health_check(service) {
        match service.int(HEALTH_CHECK_PORT).filter(|given| *given != 0) {
            Some(given) => {
                let (first, last) = config.node_ports;
                let number = u16::try_from(given).ok().filter(|number| (first..=last).contains(number));
                let taken = number.is_some_and(|number| !before.contains(&number) && view.get(&key(number)).is_some());
                let message = match (number, taken) {
                    (None, _) => {
                        format!("provided port is not in the valid range. The range of valid ports is {first}-{last}")
                    }
                    (_, true) => "provided port is already allocated".to_owned(),
                    _ => String::new(),
                };
                if !message.is_empty() {
                    return Err(Cause::invalid(HEALTH_CHECK_PORT, given, message));
                }
            }
            None => {
                let chosen = pick_free(view, config, &assigned, rand::random());
                let chosen = chosen
                    .ok_or_else(|| Cause::invalid(HEALTH_CHECK_PORT, 0, "failed to allocate a port: range is full"))?;
                assigned.insert(chosen);
                set(service, HEALTH_CHECK_PORT, chosen);
            }
        }
    }
    if auto_allocate {
        for port in list_mut(service, "spec.ports") {
            if port.int("nodePort").unwrap_or(0) == 0 {
                let chosen = pick_free(view, config, &assigned, rand::random()).ok_or_else(|| {
                    Cause::invalid("spec.ports", json!([]), "failed to allocate a nodePort: range is full")
                })?;
                assigned.insert(chosen);
                set(port, "nodePort", chosen);
            }
        }
    }
    Ok(assigned.difference(&before).map(|port| reserve(*port, target)).collect())
}

fn reserve(port: u16, target: &Target) -> (Compare, Op) {
    internal_reservation(key(port), &json!({ "namespace": target.namespace, "service": target.name }))
}

fn pick_free(view: &View, config: &ApiConfig, assigned: &BTreeSet<u16>, random: u64) -> Option<u16> {
    let (first, last) = config.node_ports;
    let size = u64::from(last.checked_sub(first)?) + 1;
    let low = if size <= 16 { 0 } else { (size / 32).clamp(16, 128) };
    probe_order(size, low, random)
        .filter_map(|index| u16::try_from(u64::from(first) + index).ok())
        .find(|port| !assigned.contains(port) && view.get(&key(*port)).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn picked_ports_are_in_range_and_above_the_static_band() {
        let config = ApiConfig::default();
        for random in [0, 1, 4000, u64::MAX] {
            let port = pick_free(&View::default(), &config, &BTreeSet::new(), random);
            assert!(port.is_some_and(|port| (30086..=32767).contains(&port)), "{port:?}");
        }
        let one = ApiConfig { node_ports: (30000, 30000), ..config };
        assert_eq!(pick_free(&View::default(), &one, &BTreeSet::new(), 9), Some(30000));
        assert_eq!(pick_free(&View::default(), &one, &BTreeSet::from([30000]), 9), None);
    }

    #[test]
    fn update_keeps_node_ports_by_name_and_cluster_ip_type_drops_them() {
        let old = json!({ "spec": { "type": "NodePort", "ports": [{ "name": "a", "port": 1, "nodePort": 30001 }] } });
        let mut new = json!({ "spec": { "type": "NodePort", "ports": [{ "name": "a", "port": 2 }] } });
        carry_over(&old, &mut new);
        assert_eq!(new["spec"]["ports"][0]["nodePort"], 30001);
        new["spec"]["type"] = "ClusterIP".into();
        carry_over(&old, &mut new);
        assert_eq!(new["spec"]["ports"][0].get("nodePort"), None);
    }
}
