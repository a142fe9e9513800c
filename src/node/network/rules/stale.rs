//! Finds conntrack entries that no longer match the rules. UDP flows never expire while the client keeps sending.
//! Half-open connections to a removed endpoint would retry it until the client gives up; without the entry, the next
//! SYN reaches a live one.
//!
//! For UDP, this mirrors Kubernetes' `pkg/proxy/conntrack/cleanup.go`.

use crate::interface::Protocol;
use crate::nft::{Destination, Flow};
use crate::rules::encode::protocol_number;
use crate::rules::model::{Frontend, Ruleset};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// The changed frontends, each with its currently allowed endpoints.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct StaleFlows {
    allowed: BTreeMap<Frontend, BTreeSet<SocketAddr>>,
    node: Option<IpAddr>,
}

impl StaleFlows {
    /// Returns the frontends that may have stale flows, or `None` if there are none.
    pub fn between(old: &Ruleset, new: &Ruleset, node: IpAddr) -> Option<Self> {
        let before = endpoints(old);
        let mut after = endpoints(new);
        let frontends: BTreeSet<Frontend> = before.keys().chain(after.keys()).copied().collect();

        let mut allowed = BTreeMap::new();
        for frontend in frontends {
            let old = before.get(&frontend);
            let new = after.remove(&frontend);
            let differs = match frontend.protocol {
                // Includes flows from before the frontend existed.
                Protocol::Udp => old != new.as_ref(),
                _ => old.is_some_and(|old| !old.is_subset(new.as_ref().unwrap_or(&BTreeSet::new()))),
            };
            if differs {
                allowed.insert(frontend, new.unwrap_or_default());
            }
        }

        (!allowed.is_empty()).then_some(Self { allowed, node: Some(node) })
    }

    pub fn is_empty(&self) -> bool {
        self.allowed.is_empty()
    }

    /// The destinations to filter the conntrack dump by.
    pub fn destinations(&self) -> Vec<Destination> {
        let to = |frontend: &Frontend| Destination {
            protocol: protocol_number(frontend.protocol),
            address: frontend.address,
            port: frontend.port,
        };
        self.allowed.keys().map(to).collect()
    }

    /// Splits off everything but UDP.
    pub fn take_connections(&mut self) -> Self {
        let all = std::mem::take(&mut self.allowed);
        let (udp, connections) = all.into_iter().partition(|(frontend, _)| frontend.protocol == Protocol::Udp);
        self.allowed = udp;
        Self { allowed: connections, node: self.node }
    }

    /// Merges a later change, which wins for each frontend.
    pub fn extend(&mut self, later: Self) {
        self.allowed.extend(later.allowed);
        self.node = later.node;
    }

    /// Also allows the endpoints of a later rule set.
    pub fn allow(&mut self, later: &Ruleset) {
        for (slot, endpoint) in &later.slots {
            if let Some(allowed) = self.allowed.get_mut(&slot.frontend) {
                allowed.insert(*endpoint);
            }
        }
    }

    /// Whether the flow leads to an endpoint that is no longer allowed.
    pub fn is_stale(&self, flow: &Flow) -> bool {
        let all = [Protocol::Udp, Protocol::Tcp, Protocol::Sctp];
        let protocol = all.into_iter().find(|protocol| protocol_number(*protocol) == flow.protocol);
        let Some(protocol) = protocol.filter(|protocol| *protocol == Protocol::Udp || !flow.seen_reply) else {
            return false;
        };

        let frontend = |address| Frontend { address, protocol, port: flow.destination.port() };
        let is_disallowed =
            |frontend: Frontend| self.allowed.get(&frontend).is_some_and(|ok| !ok.contains(&flow.reply_source));

        let translated = flow.destination != flow.reply_source;
        let is_node_port_candidate = translated || Some(flow.destination.ip()) == self.node;
        is_disallowed(frontend(Some(flow.destination.ip())))
            || (is_node_port_candidate && is_disallowed(frontend(None)))
    }
}

fn endpoints(rules: &Ruleset) -> BTreeMap<Frontend, BTreeSet<SocketAddr>> {
    let mut by_frontend: BTreeMap<Frontend, BTreeSet<SocketAddr>> = BTreeMap::new();
    for (frontend, _) in rules.targets.keys() {
        by_frontend.entry(*frontend).or_default();
    }
    for (slot, to) in &rules.slots {
        by_frontend.entry(slot.frontend).or_default().insert(*to);
    }
    by_frontend
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::model::{Balancer, Side, Slot, Target};

    fn rules(frontend: Frontend, endpoints: &[&str]) -> Ruleset {
        let mut rules = Ruleset::default();
        let balancer =
            Balancer { node_port: frontend.address.is_none(), mark: false, affinity: None, local: false, count: 1 };
        rules.targets.insert((frontend, Side::Inside), Target::Balance(balancer));
        for (to, index) in endpoints.iter().zip(0..) {
            rules.slots.insert(Slot { frontend, index }, to.parse().unwrap());
        }
        rules
    }

    fn flow(protocol: u8, destination: &str, reply_source: &str) -> Flow {
        let destination = destination.parse().unwrap();
        let reply_source = reply_source.parse().unwrap();
        let source = "10.244.0.9:40000".parse().unwrap();
        Flow { protocol, source, destination, reply_source, reply_destination: source, seen_reply: false }
    }

    #[test]
    fn unreplied_connections_to_removed_endpoints_are_stale() {
        let node: IpAddr = "10.89.0.21".parse().unwrap();
        let web = Frontend { address: Some("10.96.1.1".parse().unwrap()), protocol: Protocol::Tcp, port: 80 };
        let a = "10.244.1.2:8080";
        let b = "10.244.1.3:8080";
        let one = rules(web, &[a]);
        let both = rules(web, &[a, b]);
        assert_eq!(StaleFlows::between(&one, &both, node), None, "adding an endpoint makes no flow stale");

        let mut stale = StaleFlows::between(&both, &one, node).unwrap();
        assert!(stale.is_stale(&flow(6, "10.96.1.1:80", b)) && !stale.is_stale(&flow(6, "10.96.1.1:80", a)));
        assert!(
            !stale.is_stale(&Flow { seen_reply: true, ..flow(6, "10.96.1.1:80", b) }),
            "established connections are kept"
        );

        let connections = stale.take_connections();
        assert!(stale.is_empty() && connections.is_stale(&flow(6, "10.96.1.1:80", b)));
    }

    #[test]
    fn only_flows_to_disallowed_endpoints_are_stale() {
        let node: IpAddr = "10.89.0.21".parse().unwrap();
        let vip = Frontend { address: Some("10.96.1.1".parse().unwrap()), protocol: Protocol::Udp, port: 53 };
        let port = Frontend { address: None, protocol: Protocol::Udp, port: 30053 };
        let a = "10.244.1.2:8053";
        let b = "10.244.1.3:8053";

        let mut old = rules(vip, &[a, b]);
        old.merge(&rules(port, &[a, b]));
        let mut new = rules(vip, &[b]);
        new.merge(&rules(port, &[b]));
        let stale = StaleFlows::between(&old, &new, node).unwrap();

        for (protocol, destination, reply_source, expected) in [
            (17, "10.96.1.1:53", a, true),
            (17, "10.96.1.1:53", b, false),
            (6, "10.96.1.1:53", a, false),
            (17, "10.96.1.1:54", a, false),
            (17, "10.89.0.21:30053", a, true),
            (17, "10.89.0.21:30053", b, false),
            // Sent before the node port existed, and not translated.
            (17, "10.89.0.21:30053", "10.89.0.21:30053", true),
            // The same port on another host.
            (17, "198.51.100.1:30053", "198.51.100.1:30053", false),
        ] {
            assert_eq!(
                stale.is_stale(&flow(protocol, destination, reply_source)),
                expected,
                "{destination} {reply_source}"
            );
        }

        assert_eq!(StaleFlows::between(&new, &new, node), None);

        // A failed deletion is retried together with later changes.
        let mut pending = StaleFlows::default();
        assert!(!pending.is_stale(&flow(17, "10.96.1.1:53", a)));
        pending.extend(stale);
        pending.extend(StaleFlows::between(&rules(port, &[b]), &rules(port, &[a]), node).unwrap());
        assert!(pending.is_stale(&flow(17, "10.96.1.1:53", a)) && !pending.is_stale(&flow(17, "10.89.0.21:30053", a)));
    }
}
