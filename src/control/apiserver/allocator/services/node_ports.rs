//! Node port allocation. Each port is reserved by a key that the API does not serve.
//!
//! Mirrors Kubernetes' `pkg/registry/core/service/storage/alloc.go`.

use super::{allocates_node_ports, may_have_node_ports, probe_order};
use crate::allocator::internal_reservation;
use crate::config::ApiConfig;
use crate::write::Target;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, set};
use raftsman_state::{Compare, Key, Op, Resource, View};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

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

/// Assigns missing node ports, and returns reservations for those that the old object did not have.
pub(super) fn allocate(
    view: &View,
    config: &ApiConfig,
    target: &Target,
    old: Option<&Value>,
    service: &mut Value,
) -> Result<Vec<(Compare, Op)>, Cause> {
    if !may_have_node_ports(service) {
        return Ok(Vec::new());
    }

    let held = old.map(ports).unwrap_or_default();
    let mut allocation = Allocation { view, config, held, requested: ports(service), added: BTreeSet::new() };

    if old.is_some() {
        allocation.update_ports(service)?;
    } else {
        allocation.create_ports(service)?;
    }
    if needs_health_check(service) && !old.is_some_and(|old| needs_health_check(old) && old.has(HEALTH_CHECK_PORT)) {
        let number = match service.int(HEALTH_CHECK_PORT) {
            Some(number) => allocation.take(number, HEALTH_CHECK_PORT)?,
            None => allocation.pick(HEALTH_CHECK_PORT)?,
        };
        set(service, HEALTH_CHECK_PORT, number);
    }

    Ok(allocation.added.iter().map(|port| reserve(*port, target)).collect())
}

/// The node ports of one write.
struct Allocation<'a> {
    view: &'a View,
    config: &'a ApiConfig,
    /// Reserved for the stored Service.
    held: BTreeSet<u16>,
    /// Named in the write, and therefore never picked.
    requested: BTreeSet<u16>,
    /// To be reserved.
    added: BTreeSet<u16>,
}

impl Allocation<'_> {
    /// In a new Service, the protocols of one port number share a node port (upstream `initNodePorts`).
    fn create_ports(&mut self, service: &mut Value) -> Result<(), Cause> {
        let assigns_missing = allocates_node_ports(service);

        let mut first_requests = BTreeMap::new();
        for port in service.list("spec.ports") {
            if let Some(requested) = port.int("nodePort") {
                first_requests.entry(port.int("port")).or_insert(requested);
            }
        }

        let mut shared = BTreeMap::new();
        for (index, port) in list_mut(service, "spec.ports").iter_mut().enumerate() {
            let path = format!("spec.ports[{index}].nodePort");
            let service_port = port.int("port");

            let number = match (port.int("nodePort"), shared.get(&service_port).copied()) {
                (None, _) if !assigns_missing => continue,
                (Some(requested), Some(number)) if requested != i64::from(number) => self.take(requested, &path)?,
                (_, Some(number)) => number,
                (_, None) => match first_requests.get(&service_port) {
                    Some(requested) => self.take(*requested, &path)?,
                    None => self.pick(&path)?,
                },
            };

            shared.entry(service_port).or_insert(number);
            set(port, "nodePort", number);
        }

        Ok(())
    }

    /// Validation rejects a node port that is used twice with one protocol.
    fn update_ports(&mut self, service: &mut Value) -> Result<(), Cause> {
        let assigns_missing = allocates_node_ports(service);

        for (index, port) in list_mut(service, "spec.ports").iter_mut().enumerate() {
            let path = format!("spec.ports[{index}].nodePort");

            match port.int("nodePort").filter(|number| *number != 0) {
                Some(requested) if u16::try_from(requested).is_ok_and(|number| self.owns(number)) => {}
                Some(requested) => set(port, "nodePort", self.take(requested, &path)?),
                None if assigns_missing => set(port, "nodePort", self.pick(&path)?),
                None => {}
            }
        }

        Ok(())
    }

    fn owns(&self, number: u16) -> bool {
        self.held.contains(&number) || self.added.contains(&number)
    }

    /// Adds a requested port, which must be in range and free.
    fn take(&mut self, requested: i64, path: &str) -> Result<u16, Cause> {
        let (first, last) = self.config.node_ports;
        let Some(number) = u16::try_from(requested).ok().filter(|number| (first..=last).contains(number)) else {
            let detail = format!("provided port is not in the valid range. The range of valid ports is {first}-{last}");
            return Err(Cause::invalid(path, requested, detail));
        };

        if self.view.get(&key(number)).is_some() || !self.added.insert(number) {
            return Err(Cause::invalid(path, requested, "provided port is already allocated"));
        }

        Ok(number)
    }

    /// Adds a random free port.
    fn pick(&mut self, path: &str) -> Result<u16, Cause> {
        let excluded = &self.requested | &self.added;
        let Some(number) = pick_free(self.view, self.config, &excluded, rand::random()) else {
            return Err(Cause::invalid(path, 0, "failed to allocate a nodePort: range is full"));
        };

        self.added.insert(number);
        Ok(number)
    }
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
}
