//! Removes from a Service what would harm other namespaces or the cluster, and tells its owner.

use super::ReconcilerContext;
use super::reserved::Reserved;
use super::services::service_entry;
use raftsman_config::NetworkConfig;
use raftsman_network::interface::{Affinity, ServiceEntry};
use raftsman_node_objects::cache::{Name, ObjectCache};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const GATEWAY_NAMESPACE: &str = "raftsman-gateway";
const GATEWAY_SERVICE: &str = "gateway";

/// What the Services of one namespace may add to nftables, in map elements.
const MAX_NAMESPACE_COST: usize = 500_000;
/// A rule counts as this many elements.
const RULE_COST: usize = 10;

#[derive(PartialEq, Eq)]
struct Problem {
    reason: &'static str,
    message: String,
}

#[derive(Default)]
pub struct ServiceFilter {
    /// The problem that was last reported for each Service.
    problems: BTreeMap<Name, Problem>,
    /// The gateway's pods, while they rely on seeing their clients' addresses.
    gateway_ips: BTreeSet<IpAddr>,
    /// The Services with an address or port for external clients.
    exposed: BTreeSet<Name>,
    budgets: BTreeMap<String, Budget>,
}

impl ServiceFilter {
    /// The Services to filter again when the reserved addresses change.
    pub fn exposed(&self) -> impl Iterator<Item = Name> {
        self.exposed.iter().cloned()
    }

    /// Reads the gateway's pods if its Service is `dirty`, and adds the Services that a change may affect.
    pub fn update_gateway(&mut self, cache: &ObjectCache, node: &str, dirty: &mut BTreeSet<Name>) {
        let name = (GATEWAY_NAMESPACE.to_owned(), GATEWAY_SERVICE.to_owned());
        if !dirty.contains(&name) {
            return;
        }

        let gateway = service_entry(cache, &name, node).filter(|gateway| gateway.external_local);
        let ips: BTreeSet<IpAddr> = gateway.iter().flat_map(endpoint_ips).collect();
        if ips != self.gateway_ips {
            self.gateway_ips = ips;
            dirty.extend(self.exposed());
        }
    }

    /// Filters a Service, or forgets one that is `None`. Returns the Services that may now fit their namespace's limit.
    pub fn apply(
        &mut self,
        context: &ReconcilerContext,
        cache: &ObjectCache,
        reserved: &Reserved,
        name: &Name,
        mut entry: Option<&mut ServiceEntry>,
    ) -> BTreeSet<Name> {
        self.exposed.remove(name);

        let mut problem = None;
        if let Some(entry) = entry.as_deref_mut().filter(|entry| is_exposed(entry)) {
            self.exposed.insert(name.clone());
            problem = remove_reserved(&context.config.network, reserved, entry).or(self.preserve_client_address(entry));
        }

        let budget = self.budgets.entry(name.0.clone()).or_default();
        let retries = budget.charge(name, entry.as_deref().map_or(0, cost));
        if let Some(entry) = entry.filter(|_| budget.refused.contains(name)) {
            entry.ports.clear();
            entry.balanced_ips.clear();

            let message = format!(
                "The Service is not served: its namespace would exceed {MAX_NAMESPACE_COST} nftables entries. Use fewer \
                 ports, addresses or source ranges."
            );
            problem = Some(Problem { reason: "NetworkLimitExceeded", message });
        }
        if budget.used == 0 && budget.refused.is_empty() {
            self.budgets.remove(&name.0);
        }

        let reported = self.problems.remove(name);
        if let Some((problem, service)) = problem.zip(cache.service(name)) {
            if reported.as_ref() != Some(&problem) {
                context.events.warning("Service", &service.metadata, problem.reason, problem.message.clone());
            }
            self.problems.insert(name.clone(), problem);
        }

        retries
    }

    /// A masqueraded client would pass every source range of an Ingress that contains the nodes. The gateway itself
    /// checks the Services of its own namespace.
    fn preserve_client_address(&self, entry: &mut ServiceEntry) -> Option<Problem> {
        if entry.external_local || entry.namespace == GATEWAY_NAMESPACE {
            return None;
        }

        let ip = endpoint_ips(entry).find(|ip| self.gateway_ips.contains(ip))?;
        entry.external_local = true;

        let message = format!("externalTrafficPolicy is treated as Local: endpoint {ip} is a pod of the gateway.");
        Some(Problem { reason: "ReservedAddress", message })
    }
}

fn is_exposed(entry: &ServiceEntry) -> bool {
    !entry.external_ips.is_empty()
        || !entry.balanced_ips.is_empty()
        || entry.ports.iter().any(|port| port.node_port.is_some())
}

fn endpoint_ips(entry: &ServiceEntry) -> impl Iterator<Item = IpAddr> {
    entry.ports.iter().flat_map(|port| &port.endpoints).map(|endpoint| endpoint.ip)
}

fn remove_reserved(config: &NetworkConfig, reserved: &Reserved, entry: &mut ServiceEntry) -> Option<Problem> {
    let mut messages = reserved.restrict(entry);

    // Anyone who may create a Service could otherwise intercept the ClusterIP of another, such as `kubernetes`.
    for ips in [&mut entry.external_ips, &mut entry.balanced_ips] {
        for ip in ips.extract_if(.., |ip| config.service_cidr.contains(ip)) {
            messages.push(format!("Address {ip} is ignored: it is in the Service CIDR. Use another."));
        }
    }

    messages.into_iter().next().map(|message| Problem { reason: "ReservedAddress", message })
}

/// Estimates what a Service adds to nftables, without rendering it.
fn cost(entry: &ServiceEntry) -> usize {
    let addresses = entry.cluster_ips.len() + entry.external_ips.len() + entry.balanced_ips.len();
    let maps = if entry.affinity == Affinity::None { 1 } else { 3 };
    let rules_per_port = entry.balanced_ips.len() * entry.sources.len();

    let port_costs = entry.ports.iter().map(|port| {
        let frontends = addresses + usize::from(port.node_port.is_some());
        frontends * (1 + maps * port.endpoints.len()) + RULE_COST * rules_per_port
    });

    port_costs.sum()
}

/// The cost of one namespace's Services.
#[derive(Default)]
struct Budget {
    used: usize,
    costs: BTreeMap<Name, usize>,
    refused: BTreeSet<Name>,
}

impl Budget {
    /// Replaces a Service's cost, or refuses it. If that frees anything, returns the refused Services.
    fn charge(&mut self, name: &Name, cost: usize) -> BTreeSet<Name> {
        let used_before = self.used;
        self.used -= self.costs.remove(name).unwrap_or(0);
        self.refused.remove(name);

        if self.used + cost > MAX_NAMESPACE_COST {
            self.refused.insert(name.clone());
        } else if cost > 0 {
            self.used += cost;
            self.costs.insert(name.clone(), cost);
        }

        if self.used < used_before { self.refused.clone() } else { BTreeSet::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_refused_service_is_retried_when_its_namespace_has_room() {
        let [first, second] = ["first", "second"].map(|name| ("team".to_owned(), name.to_owned()));
        let mut budget = Budget::default();

        budget.charge(&first, MAX_NAMESPACE_COST);
        assert!(budget.charge(&second, 1).is_empty());
        assert!(budget.charge(&first, 0).contains(&second));

        budget.charge(&second, 1);
        assert!(budget.refused.is_empty());
    }

    #[test]
    fn another_service_cannot_hide_clients_from_the_gateway() {
        let filter = ServiceFilter { gateway_ips: ["10.244.1.2".parse().unwrap()].into(), ..ServiceFilter::default() };

        for (ip, is_gateway) in [("10.244.1.2", true), ("10.244.1.3", false)] {
            let endpoint =
                json!({"ip": ip, "port": 80, "local": false, "ready": true, "serving": true, "terminating": false});
            let mut entry: ServiceEntry = serde_json::from_value(json!({
                "namespace": "team", "name": "s", "cluster_ips": [], "external_ips": [], "affinity": "None",
                "internal_local": false, "external_local": false, "publish_not_ready": false,
                "ports": [{"name": "", "protocol": "Tcp", "port": 80, "node_port": 30080, "endpoints": [endpoint]}],
            }))
            .unwrap();

            assert_eq!(filter.preserve_client_address(&mut entry).is_some(), is_gateway);
            assert_eq!(entry.external_local, is_gateway);
        }
    }
}
