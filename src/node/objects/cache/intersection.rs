//! Rules that allow only what two lists of NetworkPolicy rules both allow.
//!
//! Peers and ports are compared as written, because an address set's members change. The result may therefore allow less
//! than both lists do, but never more.

use raftsman_api::isolation::{AllowRule, Ports};

/// Intersecting the result with `current` again changes nothing.
pub(super) fn intersection(recorded: &[AllowRule], current: &[AllowRule]) -> Vec<AllowRule> {
    let mut rules = Vec::new();

    for rule in recorded {
        let parts: Vec<AllowRule> = current.iter().filter_map(|other| common_rule(rule, other)).collect();
        let parts = if parts.contains(rule) { vec![rule.clone()] } else { parts };

        for part in parts {
            if !rules.contains(&part) {
                rules.push(part);
            }
        }
    }

    rules
}

pub(super) fn allows_everything(rules: &[AllowRule]) -> bool {
    rules.iter().any(|rule| rule.peers.is_empty() && rule.ports == Ports::All)
}

fn common_rule(rule: &AllowRule, other: &AllowRule) -> Option<AllowRule> {
    // No peers means any peer.
    let peers = match (rule.peers.as_slice(), other.peers.as_slice()) {
        ([], peers) | (peers, []) => peers.to_vec(),
        (own, others) => common_items(own, others)?,
    };

    let ports = match (&rule.ports, &other.ports) {
        (Ports::All, ports) | (ports, Ports::All) => ports.clone(),
        (Ports::Any(own), Ports::Any(others)) => Ports::Any(common_items(own, others)?),
        (own, others) => (own == others).then(|| own.clone())?,
    };

    Some(AllowRule { peers, ports })
}

fn common_items<T: Clone + PartialEq>(own: &[T], others: &[T]) -> Option<Vec<T>> {
    let common: Vec<T> = own.iter().filter(|item| others.contains(item)).cloned().collect();

    (!common.is_empty()).then_some(common)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_api::isolation::{Peer, Port, Protocol};

    /// Every rule over the peers `a` and `b` and the ports 1 and 2, alone and in pairs, and the empty list.
    fn rule_lists() -> Vec<Vec<AllowRule>> {
        let peers = [&[][..], &["a"], &["b"], &["a", "b"]];
        let ports = [Ports::All, any_of(&[1]), any_of(&[2]), any_of(&[1, 2])];

        let mut rules = Vec::new();
        for names in peers {
            let peers: Vec<Peer> = names.iter().map(|name| Peer::Pods((*name).to_owned())).collect();
            rules.extend(ports.iter().map(|ports| AllowRule { peers: peers.clone(), ports: ports.clone() }));
        }

        let pairs = rules.iter().flat_map(|first| rules.iter().map(move |second| vec![first.clone(), second.clone()]));
        pairs.chain([Vec::new()]).collect()
    }

    fn any_of(ports: &[u16]) -> Ports {
        Ports::Any(ports.iter().map(|port| Port::Range(Protocol::Tcp, *port, *port)).collect())
    }

    fn allows(rules: &[AllowRule], peer: &Peer, port: u16) -> bool {
        let port = Port::Range(Protocol::Tcp, port, port);

        rules.iter().any(|rule| {
            let has_port = if let Ports::Any(ports) = &rule.ports { ports.contains(&port) } else { true };
            has_port && (rule.peers.is_empty() || rule.peers.contains(peer))
        })
    }

    #[test]
    fn a_connection_is_allowed_if_both_lists_allow_it() {
        let lists = rule_lists();
        let peers = ["a", "b", "c"].map(|name| Peer::Pods(name.to_owned()));

        for recorded in &lists {
            for current in lists.iter().step_by(3) {
                let rules = intersection(recorded, current);
                assert_eq!(intersection(&rules, current), rules);

                for (peer, port) in peers.iter().flat_map(|peer| [1, 2, 3].map(|port| (peer, port))) {
                    let expected = allows(recorded, peer, port) && allows(current, peer, port);
                    assert_eq!(allows(&rules, peer, port), expected, "{recorded:?} and {current:?}");
                }
            }
        }
    }
}
