//! Renders a pod's isolation into chains.

use crate::interface::policy::{AllowRule, Isolation, Peer, Ports};
use crate::interface::{IpFamily, Protocol};
use crate::policy::model::{AllowMatch, Chain, Direction, Lookup};
use crate::policy::ranges::{Range, block_ranges, merge};
use std::collections::BTreeMap;

/// Returns a pod's chains for one family: one for each isolated direction.
pub fn render(isolation: &Isolation, family: IpFamily) -> Vec<Chain> {
    let both = [(Direction::Ingress, &isolation.ingress), (Direction::Egress, &isolation.egress)];
    let isolated = both.into_iter().filter_map(|(direction, allowed)| Some((direction, allowed.as_ref()?)));
    isolated.map(|(direction, allowed)| Chain { direction, allows: allow_matches(allowed, family) }).collect()
}

fn allow_matches(allowed: &[AllowRule], family: IpFamily) -> Vec<AllowMatch> {
    let mut all: Vec<AllowMatch> = Vec::new();
    for allow in allowed {
        let peers = peer_lookups(&allow.peers, family);
        for (protocol, port) in port_lookups(&allow.ports) {
            all.extend(peers.iter().map(|peer| AllowMatch { peer: peer.clone(), protocol, port: port.clone() }));
        }
    }

    // Order is irrelevant, and pods with the same policies must get equal chains.
    all.sort();
    all.dedup();
    if all.contains(&AllowMatch::default()) {
        // One rule allows everything.
        all = vec![AllowMatch::default()];
    }

    all
}

/// Returns the sets to match the peer against. `None` matches any peer.
fn peer_lookups(peers: &[Peer], family: IpFamily) -> Vec<Option<Lookup>> {
    if peers.is_empty() {
        return vec![None];
    }

    let mut lookups = Vec::new();
    let mut blocks = Vec::new();
    for peer in peers {
        match peer {
            Peer::Pods(set) => lookups.push(Some(Lookup::Pods(set.clone()))),
            Peer::Block { cidr, except } => blocks.extend(block_ranges(*cidr, except, family)),
        }
    }

    if !blocks.is_empty() {
        lookups.push(Some(Lookup::Blocks(merge(blocks))));
    }

    lookups
}

fn port_lookups(ports: &Ports) -> Vec<(Option<Protocol>, Option<Lookup>)> {
    match ports {
        Ports::All => vec![(None, None)],
        Ports::Endpoints(set) => vec![(None, Some(Lookup::Endpoints(set.clone())))],
        Ports::Any(ranges) => {
            let mut by_protocol: BTreeMap<Protocol, Vec<Range>> = BTreeMap::new();
            for (protocol, first, last) in ranges.iter().filter(|(_, first, last)| first <= last) {
                by_protocol.entry(*protocol).or_default().push(((*first).into(), (*last).into()));
            }

            let lookup = |ranges: Vec<Range>| match merge(ranges) {
                all if all.first().is_some_and(|(first, last)| *first <= 1 && *last == u16::MAX.into()) => None,
                partial => Some(Lookup::Ports(partial)),
            };
            by_protocol.into_iter().map(|(protocol, ranges)| (Some(protocol), lookup(ranges))).collect()
        }
    }
}
