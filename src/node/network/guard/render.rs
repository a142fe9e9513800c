//! Renders the guard table and its changes. Pure.

use crate::interface::{ClusterHosts, IpFamily, Protocol, octets};
use crate::nft::{BaseChain, DataType, Element, Expr, Hook, Op, Set, SetKind, Verdict, reg};
use crate::rules::parts::{
    CT_STATE_INVALID, CT_STATE_NEW, Rule, arrives_on, ct_state, destination_in, destination_is, jump, leaves_on,
    load_destination, load_destination_type, load_frontend, number_is_not, to_port,
};
use crate::rules::{protocol_number, reject};
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

/// Applies separately to a tenant's DNS packets, new inbound connections and new outbound connections.
pub const RATE_LIMIT: Expr = Expr::RateOver { per_second: 1000, burst: 2000 };
/// Applies separately to a tenant's inbound and outbound connections.
pub const CONNECTION_LIMIT: Expr = Expr::ConnectionsOver(8192);

const HOSTS: &str = "hosts";
const REMOTE_OVERLAYS: &str = "remote-overlays";
const INPUT: &str = "input";
const FORWARD: &str = "forward";
const TENANTS: &str = "tenants";
const HOST_SERVICES: &str = "host-services";
const REFUSE: &str = "refuse";

/// After NetworkPolicies, so that connections which they deny do not use up the destination's share.
const PRIORITY: i32 = 10;
/// The address type of other machines' addresses.
const RTN_UNICAST: u32 = 1;

/// Link-local ranges and AWS's IPv6 equivalent, in which clouds serve the host's credentials.
const METADATA_RANGES: [IpNet; 3] = [
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(169, 254, 0, 0)), 16),
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0)), 10),
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0)), 32),
];

#[derive(Default, PartialEq, Eq)]
pub struct Desired {
    pub hosts: Arc<ClusterHosts>,
    pub pod_prefix: String,
    /// The pod interfaces of each tenant.
    pub interfaces: BTreeMap<String, BTreeSet<String>>,
}

type SetKeys = BTreeSet<Vec<u8>>;

/// The contents of one family's table.
#[derive(Default)]
pub struct Layout {
    hosts: SetKeys,
    remote_overlays: SetKeys,
    chains: BTreeMap<String, Vec<Rule>>,
}

impl Layout {
    /// Leaves out the rules that contain an `unsupported` expression.
    pub fn new(desired: &Desired, family: IpFamily, unsupported: &[Expr]) -> Self {
        let mut chains = BTreeMap::from([
            (REFUSE.to_owned(), reject(family)),
            (HOST_SERVICES.to_owned(), host_services(&desired.hosts, family)),
        ]);

        let mut input = Vec::new();
        let mut forward = Vec::new();
        for port in &desired.hosts.tunnel_ports {
            let into_tunnel = [arrives_on(&desired.pod_prefix), to_port(Protocol::Udp, *port)].concat();
            input.push([into_tunnel.clone(), deny()].concat());
            forward.push([into_tunnel, to_host(family), deny()].concat());
        }

        if !desired.hosts.remote_overlays.is_empty() {
            let is_overlay = Expr::InSet { set: REMOTE_OVERLAYS.to_owned(), sreg: reg(0) };
            forward.push([arrives_on(&desired.pod_prefix), load_frontend(family), vec![is_overlay], deny()].concat());
        }

        // The Service table admits only DNS and ICMP at this address.
        let to_dns = desired.hosts.dns_ip.filter(|ip| IpFamily::of(*ip) == family).map(destination_is);
        input.extend(to_dns.clone().map(|to_dns| [to_dns, goto(TENANTS)].concat()));

        for (name, mut rules) in [(INPUT, input), (FORWARD, forward)] {
            // Replies pass, and so does neighbour discovery, which is untracked.
            rules.push([ct_state(CT_STATE_NEW | CT_STATE_INVALID), goto(TENANTS)].concat());
            chains.insert(name.to_owned(), rules);
        }

        let mut senders = Vec::new();
        let mut receivers = Vec::new();
        for (tenant, interfaces) in &desired.interfaces {
            let outbound = format!("from-{tenant}");
            senders.extend(interfaces.iter().map(|name| [arrives_on(name), vec![jump(&outbound)]].concat()));
            chains.insert(outbound, from_tenant(to_dns.as_ref()));

            let inbound = format!("to-{tenant}");
            receivers.extend(interfaces.iter().map(|name| [leaves_on(name), goto(&inbound)].concat()));
            chains.insert(inbound, connection_limits());
        }
        chains.insert(TENANTS.to_owned(), [senders, receivers].concat());

        for rules in chains.values_mut() {
            rules.retain(|rule| !rule.iter().any(|expr| unsupported.contains(expr)));
        }

        let ips = desired.hosts.ips.union(&desired.hosts.other_ips);
        let hosts = ips.copied().filter(|ip| IpFamily::of(*ip) == family).map(octets).collect();

        let overlays = desired.hosts.remote_overlays.iter().copied();
        let remote_overlays = overlays.filter(|overlay| IpFamily::of(overlay.ip()) == family).map(udp_key).collect();

        Self { hosts, remote_overlays, chains }
    }

    pub fn rule_count(&self) -> usize {
        self.chains.values().map(Vec::len).sum()
    }

    /// The transaction that replaces any existing table.
    pub fn rebuild(&self, family: IpFamily) -> Vec<Op> {
        let hosts = Set { name: HOSTS.into(), key: vec![DataType::address(family)], kind: SetKind::Set };
        let overlays = Set {
            name: REMOTE_OVERLAYS.into(),
            key: vec![DataType::address(family), DataType::InetProto, DataType::InetService],
            kind: SetKind::Set,
        };

        let mut ops = vec![Op::AddTable, Op::DeleteTable, Op::AddTable, Op::AddSet(hosts), Op::AddSet(overlays)];
        ops.extend(self.changes_from(&Self::default()));

        ops
    }

    /// Leaves unchanged chains alone. Their rules hold the counts, which a tenant could otherwise reset with a new pod.
    pub fn changes_from(&self, old: &Self) -> Vec<Op> {
        let mut ops = set_changes(HOSTS, &old.hosts, &self.hosts);
        ops.extend(set_changes(REMOTE_OVERLAYS, &old.remote_overlays, &self.remote_overlays));

        let mut new_rules = Vec::new();
        for (name, rules) in &self.chains {
            match old.chains.get(name) {
                Some(old_rules) if old_rules == rules => continue,
                Some(_) => ops.push(Op::FlushChain { name: name.clone() }),
                None => ops.push(Op::AddChain { name: name.clone(), base: base_chain(name) }),
            }
            new_rules.extend(rules.iter().map(|rule| Op::AddRule { chain: name.clone(), exprs: rule.clone() }));
        }
        ops.extend(new_rules);

        let unused = old.chains.keys().filter(|name| !self.chains.contains_key(*name));
        ops.extend(unused.map(|name| Op::DeleteChain { name: name.clone() }));

        ops
    }
}

fn set_changes(set: &'static str, old: &SetKeys, new: &SetKeys) -> Vec<Op> {
    let mut ops = Vec::new();

    let added = new.difference(old).cloned();
    let elements: Vec<Element> = added.map(|key| Element { key, data: None, expiry: None }).collect();
    ops.extend((!elements.is_empty()).then(|| Op::AddElements { set: set.into(), elements }));

    let keys: Vec<Vec<u8>> = old.difference(new).cloned().collect();
    ops.extend((!keys.is_empty()).then(|| Op::DeleteElements { set: set.into(), keys }));

    ops
}

/// Address, protocol and port, each padded to whole registers.
fn udp_key(address: SocketAddr) -> Vec<u8> {
    let [high, low] = address.port().to_be_bytes();

    [octets(address.ip()), vec![protocol_number(Protocol::Udp), 0, 0, 0], vec![high, low, 0, 0]].concat()
}

fn base_chain(name: &str) -> Option<BaseChain> {
    let hook = match name {
        INPUT => Hook::Input,
        FORWARD => Hook::Forward,
        _ => return None,
    };

    Some(BaseChain { kind: "filter", hook, priority: PRIORITY })
}

fn from_tenant(to_dns: Option<&Rule>) -> Vec<Rule> {
    let mut rules = vec![[ct_state(CT_STATE_INVALID), deny()].concat()];

    if let Some(to_dns) = to_dns {
        rules.push([to_dns.clone(), vec![RATE_LIMIT], goto(REFUSE)].concat());
        rules.push([to_dns.clone(), vec![Expr::Verdict(Verdict::Accept)]].concat());
    }

    rules.push(vec![jump(HOST_SERVICES)]);
    rules.extend(connection_limits());

    rules
}

fn connection_limits() -> Vec<Rule> {
    let refuse_over = |limit| [ct_state(CT_STATE_NEW), vec![limit, Expr::Counter], goto(REFUSE)].concat();

    vec![refuse_over(RATE_LIMIT), refuse_over(CONNECTION_LIMIT)]
}

/// These rules run after DNAT, and so also cover a Service that leads to a host.
fn host_services(hosts: &ClusterHosts, family: IpFamily) -> Vec<Rule> {
    let mut rules = vec![
        [to_host(family), to_port(Protocol::Tcp, hosts.api_port), vec![Expr::Verdict(Verdict::Return)]].concat(),
        [to_host(family), goto(REFUSE)].concat(),
        // This host's other addresses, broadcast and multicast.
        [vec![load_destination_type(), number_is_not(RTN_UNICAST)], goto(REFUSE)].concat(),
    ];

    let metadata = METADATA_RANGES.into_iter().filter(|range| IpFamily::of_cidr(*range) == family);
    rules.extend(metadata.map(|range| [destination_in(range), goto(REFUSE)].concat()));

    rules
}

fn to_host(family: IpFamily) -> Rule {
    vec![load_destination(family, 0), Expr::InSet { set: HOSTS.to_owned(), sreg: reg(0) }]
}

fn goto(chain: &str) -> Rule {
    vec![Expr::Verdict(Verdict::Goto(chain.to_owned()))]
}

fn deny() -> Rule {
    vec![Expr::Counter, Expr::Verdict(Verdict::Drop)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(pods: &[&str], unsupported: &[Expr]) -> Layout {
        let interfaces = BTreeMap::from([("team".to_owned(), pods.iter().map(|pod| (*pod).to_owned()).collect())]);

        Layout::new(&Desired { interfaces, ..Desired::default() }, IpFamily::V4, unsupported)
    }

    #[test]
    fn a_new_pod_does_not_reset_the_limits() {
        for op in layout(&["rm1", "rm2"], &[]).changes_from(&layout(&["rm1"], &[])) {
            assert!(op.to_string().ends_with("chain tenants"), "{op}");
        }
    }

    #[test]
    fn a_kernel_without_a_limit_gets_the_other_rules() {
        assert_eq!(layout(&["rm1"], &[CONNECTION_LIMIT]).rule_count(), layout(&["rm1"], &[]).rule_count() - 2);
    }
}
