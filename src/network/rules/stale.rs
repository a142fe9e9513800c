//! Which tracked flows no longer fit the rules: those of UDP, which never end by themselves while a client goes on sending, and
//! connections that were being made to an endpoint that is gone. These would send to it until the client gives up; without
//! the flow, the next SYN finds a living one.

use crate::border::Protocol;
use crate::nft::{Destination, Flow};
use crate::rules::encode::protocol_number;
use crate::rules::model::{Front, Ruleset};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// The fronts that changed, each with the endpoints it may lead to now.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Stale {
    allowed: BTreeMap<Front, BTreeSet<SocketAddr>>,
    node: Option<IpAddr>,
}

impl Stale {
    /// The fronts whose flows may no longer fit; none if there are none.
    pub fn between(old: &Ruleset, new: &Ruleset, node: IpAddr) -> Option<Self> {
        let before = endpoints(old);
        let mut after = endpoints(new);
        let fronts: BTreeSet<Front> = before.keys().chain(after.keys()).copied().collect();
        let mut allowed = BTreeMap::new();
        for front in fronts {
            let (old, new) = (before.get(&front), after.remove(&front));
            let differs = match front.protocol {
                // Also what was sent before there was a front.
                Protocol::Udp => old != new.as_ref(),
                _ => old.is_some_and(|old| !old.is_subset(new.as_ref().unwrap_or(&BTreeSet::new()))),
            };
            if differs {
                allowed.insert(front, new.unwrap_or_default());
            }
        }
        (!allowed.is_empty()).then_some(Self { allowed, node: Some(node) })
    }

    /// Nothing is stale.
    pub fn is_empty(&self) -> bool {
        self.allowed.is_empty()
    }

    /// Where these flows were sent.
    pub fn destinations(&self) -> Vec<Destination> {
        let to = |front: &Front| Destination {
            protocol: protocol_number(front.protocol),
            address: front.address,
            port: front.port,
        };
        self.allowed.keys().map(to).collect()
    }

    /// Takes out everything but UDP.
    pub fn take_connections(&mut self) -> Self {
        let all = std::mem::take(&mut self.allowed);
        let (udp, connections) = all.into_iter().partition(|(front, _)| front.protocol == Protocol::Udp);
        self.allowed = udp;
        Self { allowed: connections, node: self.node }
    }

    /// Takes in what is stale since; the later word on a front counts.
    pub fn extend(&mut self, later: Self) {
        self.allowed.extend(later.allowed);
        self.node = later.node;
    }

    /// True if the flow leads where it may not.
    pub fn hits(&self, flow: &Flow) -> bool {
        let all = [Protocol::Udp, Protocol::Tcp, Protocol::Sctp];
        let protocol = all.into_iter().find(|protocol| protocol_number(*protocol) == flow.protocol);
        let Some(protocol) = protocol.filter(|protocol| *protocol == Protocol::Udp || !flow.answered) else {
            return false;
        };
        let front = |address| Front { address, protocol, port: flow.destination.port() };
        let wrong = |front: Front| self.allowed.get(&front).is_some_and(|ok| !ok.contains(&flow.replier));
        let translated = flow.destination != flow.replier;
        let ours = translated || Some(flow.destination.ip()) == self.node;
        wrong(front(Some(flow.destination.ip()))) || (ours && wrong(front(None)))
    }
}

fn endpoints(rules: &Ruleset) -> BTreeMap<Front, BTreeSet<SocketAddr>> {
    let mut found: BTreeMap<Front, BTreeSet<SocketAddr>> = BTreeMap::new();
    for (front, _) in rules.targets.keys() {
        found.entry(*front).or_default();
    }
    for (slot, to) in &rules.slots {
        found.entry(slot.front).or_default().insert(*to);
    }
    found
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use crate::rules::model::{Balancer, Side, Slot, Target};

    fn rules(front: Front, endpoints: &[&str]) -> Ruleset {
        let mut rules = Ruleset::default();
        let balancer =
            Balancer { node_port: front.address.is_none(), mark: false, affinity: None, local: false, count: 1 };
        rules.targets.insert((front, Side::Inside), Target::Balance(balancer));
        for (to, index) in endpoints.iter().zip(0..) {
            rules.slots.insert(Slot { front, index }, to.parse().unwrap());
        }
        rules
    }

    fn flow(protocol: u8, destination: &str, replier: &str) -> Flow {
        let (destination, replier) = (destination.parse().unwrap(), replier.parse().unwrap());
        Flow { protocol, source: "10.244.0.9:40000".parse().unwrap(), destination, replier, answered: false }
    }

    #[test]
    fn connections_without_an_answer_are_hit_where_an_endpoint_went() {
        let node: IpAddr = "10.89.0.21".parse().unwrap();
        let web = Front { address: Some("10.96.1.1".parse().unwrap()), protocol: Protocol::Tcp, port: 80 };
        let (a, b) = ("10.244.1.2:8080", "10.244.1.3:8080");
        let (one, both) = (rules(web, &[a]), rules(web, &[a, b]));
        assert_eq!(Stale::between(&one, &both, node), None, "no flow leads to what is new");
        let mut stale = Stale::between(&both, &one, node).unwrap();
        assert!(stale.hits(&flow(6, "10.96.1.1:80", b)) && !stale.hits(&flow(6, "10.96.1.1:80", a)));
        assert!(!stale.hits(&Flow { answered: true, ..flow(6, "10.96.1.1:80", b) }), "it is served to its end");
        let connections = stale.take_connections();
        assert!(stale.is_empty() && connections.hits(&flow(6, "10.96.1.1:80", b)));
    }

    #[test]
    fn only_flows_that_may_no_longer_be_are_hit() {
        let node: IpAddr = "10.89.0.21".parse().unwrap();
        let vip = Front { address: Some("10.96.1.1".parse().unwrap()), protocol: Protocol::Udp, port: 53 };
        let port = Front { address: None, protocol: Protocol::Udp, port: 30053 };
        let (a, b) = ("10.244.1.2:8053", "10.244.1.3:8053");
        let mut old = rules(vip, &[a, b]);
        old.merge(&rules(port, &[a, b]));
        let mut new = rules(vip, &[b]);
        new.merge(&rules(port, &[b]));
        let stale = Stale::between(&old, &new, node).unwrap();
        for (protocol, destination, replier, hit) in [
            (17, "10.96.1.1:53", a, true),
            (17, "10.96.1.1:53", b, false),
            (6, "10.96.1.1:53", a, false),
            (17, "10.96.1.1:54", a, false),
            (17, "10.89.0.21:30053", a, true),
            (17, "10.89.0.21:30053", b, false),
            // Sent before the node port existed, and not translated.
            (17, "10.89.0.21:30053", "10.89.0.21:30053", true),
            // Somebody else's port of the same number.
            (17, "198.51.100.1:30053", "198.51.100.1:30053", false),
        ] {
            assert_eq!(stale.hits(&flow(protocol, destination, replier)), hit, "{destination} {replier}");
        }
        assert_eq!(Stale::between(&new, &new, node), None);
        // What was refused is taken up with what comes after.
        let mut kept = Stale::default();
        assert!(!kept.hits(&flow(17, "10.96.1.1:53", a)));
        kept.extend(stale);
        kept.extend(Stale::between(&rules(port, &[b]), &rules(port, &[a]), node).unwrap());
        assert!(kept.hits(&flow(17, "10.96.1.1:53", a)) && !kept.hits(&flow(17, "10.89.0.21:30053", a)));
    }
}
