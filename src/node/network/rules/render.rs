//! Renders a Service into its part of the rule set.
//!
//! The choice of endpoints mirrors Kubernetes' `pkg/proxy/topology.go`.

use crate::interface::{Affinity, Endpoint, IpFamily, ServiceEntry, ServicePort};
use crate::rules::model::{AddressEntry, Balancer, Frontend, LOCAL_BASE, Ruleset, Side, Slot, Target};
use std::collections::{BTreeSet, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// How a frontend's traffic is distributed.
struct FrontendPlan {
    front: Frontend,
    mark: bool,
    affinity: Option<u32>,
    /// All traffic stays on the node (`internalTrafficPolicy: Local`).
    only_local: bool,
    /// External traffic stays on the node (`externalTrafficPolicy: Local`).
    outside_local: bool,
}

/// The rules of one service for one family. `resolver` is the DNS address, which a local socket serves, not the rules.
pub fn render_service(service: &ServiceEntry, family: IpFamily, resolver: Option<IpAddr>) -> Ruleset {
    let mut rules = Ruleset::default();
    if service.foreign {
        return rules;
    }

    let affinity = match service.affinity {
        Affinity::None => None,
        Affinity::ClientIp(seconds) => Some(seconds.clamp(1, 86_400)),
    };

    let served = |ip: &&IpAddr| IpFamily::of(**ip) == family && !ip.is_unspecified() && Some(**ip) != resolver;
    let cluster: Vec<IpAddr> = service.cluster_ips.iter().filter(served).copied().collect();
    let external: Vec<IpAddr> = service.external_ips.iter().filter(served).copied().collect();
    let load_balancer: Vec<IpAddr> = service.balanced_ips.iter().filter(served).copied().collect();

    let from_additional_cidr = cluster.iter().filter(|_| service.grown);
    rules.members.extend(load_balancer.iter().chain(from_additional_cidr).map(|ip| AddressEntry::Served(*ip)));

    let sources = service.sources.iter().filter(|range| IpFamily::of_cidr(**range) == family);
    let sources: Arc<BTreeSet<_>> = Arc::new(sources.map(|range| range.trunc()).collect());

    for port in service.ports.iter().filter(|p| p.port != 0) {
        let ready = UsableEndpoints::new(&port.endpoints, family);
        let frontend = |address, port_number| Frontend { address, protocol: port.protocol, port: port_number };
        let external_plan = |frontend| FrontendPlan {
            front: frontend,
            mark: true,
            affinity,
            only_local: false,
            outside_local: service.external_local,
        };

        for ip in &cluster {
            let only_local = service.internal_local;
            let plan = FrontendPlan {
                front: frontend(Some(*ip), port.port),
                mark: service.grown,
                affinity,
                only_local,
                outside_local: false,
            };
            add_frontend(&mut rules, &plan, &ready);
        }

        for ip in external.iter().chain(&load_balancer) {
            add_frontend(&mut rules, &external_plan(frontend(Some(*ip), port.port)), &ready);
        }

        for ip in load_balancer.iter().filter(|_| !sources.is_empty()) {
            rules.source_ranges.insert(frontend(Some(*ip), port.port), Arc::clone(&sources));
        }

        if let Some(node_port) = port.node_port.filter(|p| *p != 0 && has_family(service, port, family)) {
            add_frontend(&mut rules, &external_plan(frontend(None, node_port)), &ready);
        }
    }

    rules
}

/// Whether the Service has node ports in this family. Follows its ClusterIPs or, if it has none, its endpoints.
fn has_family(service: &ServiceEntry, port: &ServicePort, family: IpFamily) -> bool {
    let is_family = |ip: IpAddr| IpFamily::of(ip) == family;
    match service.cluster_ips.is_empty() {
        true => port.endpoints.iter().any(|endpoint| is_family(endpoint.ip)),
        false => service.cluster_ips.iter().any(|ip| is_family(*ip)),
    }
}

/// A port's usable endpoints: all of them, and the local ones. If none is ready, terminating endpoints that still serve
/// are used (KEP-1672).
#[derive(Default)]
struct UsableEndpoints {
    all: Vec<SocketAddr>,
    local: Vec<SocketAddr>,
}

impl UsableEndpoints {
    fn new(endpoints: &[Endpoint], family: IpFamily) -> Self {
        let of_family = |e: &Endpoint| IpFamily::of(e.ip) == family;
        Self {
            all: usable(endpoints, |e| !e.far && of_family(e)),
            local: usable(endpoints, |e| e.local && of_family(e)),
        }
    }
}

fn usable(endpoints: &[Endpoint], filter: impl Fn(&Endpoint) -> bool) -> Vec<SocketAddr> {
    let choose = |condition: fn(&Endpoint) -> bool| {
        let mut seen = HashSet::new();
        let usable = endpoints.iter().filter(|e| e.port != 0 && filter(e) && condition(e));
        let addresses = usable.map(|endpoint| SocketAddr::new(endpoint.ip, endpoint.port));
        addresses.filter(|address| seen.insert(*address)).collect::<Vec<_>>()
    };
    let ready = choose(|e| e.ready);
    if ready.is_empty() { choose(|e| e.serving && e.terminating) } else { ready }
}

fn add_frontend(rules: &mut Ruleset, plan: &FrontendPlan, ready: &UsableEndpoints) {
    let key = (plan.front, Side::Inside);
    // If two ports of a Service share a frontend, the first wins.
    if rules.targets.contains_key(&key) {
        return;
    }

    let inside = if plan.only_local { &ready.local } else { &ready.all };
    rules.targets.insert(key, target(plan, inside, Side::Inside, ready));
    if plan.outside_local {
        rules.targets.insert((plan.front, Side::Outside), target(plan, &ready.local, Side::Outside, ready));
        fill_slots(rules, plan, &ready.local, LOCAL_BASE);
    }

    fill_slots(rules, plan, inside, 0);
    rules.members.extend(ready.local.iter().map(|address| AddressEntry::Hairpin(address.ip())));
}

fn target(plan: &FrontendPlan, endpoints: &[SocketAddr], side: Side, ready: &UsableEndpoints) -> Target {
    if endpoints.is_empty() {
        return if ready.all.is_empty() { Target::Reject } else { Target::Drop };
    }

    // Only a frontend that keeps external clients on local endpoints has a target for them.
    let local = side == Side::Outside;
    Target::Balance(Balancer {
        node_port: plan.front.address.is_none(),
        mark: plan.mark && !local,
        affinity: plan.affinity,
        local,
        count: endpoints.len() as u32,
    })
}

fn fill_slots(rules: &mut Ruleset, plan: &FrontendPlan, endpoints: &[SocketAddr], base: u32) {
    for (index, address) in (base..).zip(endpoints) {
        rules.slots.insert(Slot { frontend: plan.front, index }, *address);
        if plan.affinity.is_some() {
            rules.choices.insert(Slot { frontend: plan.front, index }, *address);
            rules.pins.insert((plan.front, *address));
        }
    }
}
