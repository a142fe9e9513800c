//! The table's constant part: sets and base chains.

use crate::border::{IpFamily, octets};
use crate::links::backends::NAMES;
use crate::nft::{Base, DataType, Expr, Hook, MetaKey, Op, Set, SetKind, Verdict, reg};
use crate::rules::balance::balancer;
use crate::rules::model::Balancer;
use crate::rules::parts::{
    INVALID, MARK, RTN_LOCAL, Rule, destination, destination_in, destination_is, established, fib, is, jump,
    load_front, load_port, loopback, mark, source, source_in, state, words,
};
use crate::rules::place::Place;
use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Fronts with an address → chain.
pub const SERVICES: &str = "svc";
/// The same, as clients outside the cluster see it.
pub const SERVICES_OUTSIDE: &str = "svc-outside";
/// Node ports → chain.
pub const NODE_PORTS: &str = "np";
/// The same, as clients outside the cluster see it.
pub const NODE_PORTS_OUTSIDE: &str = "np-outside";

/// The maps behind the fronts. Node ports have their own, whose keys lack the address.
#[derive(Debug, PartialEq, Eq)]
pub struct Maps {
    /// Front and index → endpoint.
    pub endpoints: &'static str,
    /// Client and front → endpoint's id.
    pub affinity: &'static str,
    /// Front and index → endpoint's id.
    pub choices: &'static str,
    /// Front and endpoint's id → endpoint: what an affinity may lead to.
    pub pins: &'static str,
}

/// Those of services' addresses.
pub const BY_ADDRESS: Maps = Maps { endpoints: "eps", affinity: "aff", choices: "choices", pins: "pins" };
/// Those of node ports.
pub const BY_PORT: Maps = Maps { endpoints: "np-eps", affinity: "np-aff", choices: "np-choices", pins: "np-pins" };

/// Fronts with an address that have no endpoints.
pub const REFUSED: &str = "noeps";
/// Node ports that have no endpoints.
pub const NODE_PORTS_REFUSED: &str = "np-noeps";
/// Fronts that are not for everybody → chain that lets some clients on.
pub const GUARDS: &str = "guards";
/// Addresses that are there for services' ports only.
pub const SERVED: &str = "served";
/// Local endpoints, twice in the key.
pub const HAIRPIN: &str = "hairpin";

/// Remembered clients of all services with affinity.
const AFFINITY_SIZE: u32 = 1 << 20;

/// Everything of the table that does not depend on services. `pods`: how pods' interfaces' names begin.
pub fn base(place: &Place, pods: &str) -> Vec<Op> {
    let mut ops = vec![Op::AddTable];
    ops.extend(sets(place.family).into_iter().map(Op::AddSet));
    ops.extend(["reject", "services"].map(|name| Op::AddChain { name: name.to_owned(), base: None }));
    let nat = |hook, priority| Some(Base { kind: "nat", hook, priority });
    let filter = |hook| Some(Base { kind: "filter", hook, priority: 0 });
    let chains = [
        ("nat-prerouting", nat(Hook::Prerouting, -100)),
        ("nat-output", nat(Hook::Output, -100)),
        ("nat-postrouting", nat(Hook::Postrouting, 100)),
        // Before connections are tracked.
        ("filter-prerouting", Some(Base { kind: "filter", hook: Hook::Prerouting, priority: -300 })),
        ("filter-input", filter(Hook::Input)),
        ("filter-forward", filter(Hook::Forward)),
        ("filter-output", filter(Hook::Output)),
    ];
    ops.extend(chains.map(|(name, base)| Op::AddChain { name: name.to_owned(), base }));
    for (chain, rules) in [
        ("reject", reject(place.family)),
        ("services", services(place)),
        ("nat-prerouting", prerouting(place)),
        ("nat-output", vec![vec![jump("services")]]),
        ("nat-postrouting", postrouting(place)),
        ("filter-prerouting", vec![no_false_senders(pods)]),
        ("filter-input", input(place)),
        ("filter-forward", forward(place)),
        ("filter-output", output(place)),
    ] {
        ops.extend(rules.into_iter().map(|exprs| Op::AddRule { chain: chain.to_owned(), exprs }));
    }
    ops
}

/// Every kind of set and every expression in one transaction that leaves nothing, to learn whether the kernel knows them.
pub fn probe(family: IpFamily) -> Vec<Op> {
    let net = match family {
        IpFamily::V4 => IpNet::new_assert(Ipv4Addr::new(192, 0, 2, 0).into(), 24),
        IpFamily::V6 => IpNet::new_assert(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0).into(), 64),
    };
    let (node, resolver) = (net.network(), Some(net.network()));
    let place = Place { family, node, pods: net, cluster: net, services: net, resolver };
    let mut ops = base(&place, "rm");
    // No base chains: nothing is hooked in, not even for a moment.
    for op in &mut ops {
        if let Op::AddChain { base, .. } = op {
            *base = None;
        }
    }
    for mark in [false, true] {
        let balancer_of = Balancer { node_port: false, mark, affinity: Some(1), local: false, count: 1 };
        ops.extend(balancer(&balancer_of, &place));
    }
    ops.push(Op::DeleteTable);
    ops
}

fn sets(family: IpFamily) -> Vec<Set> {
    use DataType::{InetProto, InetService, Mark};
    let address = DataType::address(family);
    let front = || vec![address, InetProto, InetService];
    let port = || vec![InetProto, InetService];
    let set = |name: &'static str, key, kind| Set { name: name.into(), key, kind };
    let mut sets = vec![
        set(SERVICES, front(), SetKind::VerdictMap),
        set(SERVICES_OUTSIDE, front(), SetKind::VerdictMap),
        set(NODE_PORTS, port(), SetKind::VerdictMap),
        set(NODE_PORTS_OUTSIDE, port(), SetKind::VerdictMap),
        set(REFUSED, front(), SetKind::Set),
        set(NODE_PORTS_REFUSED, port(), SetKind::Set),
        set(HAIRPIN, vec![address, address], SetKind::Set),
        set(GUARDS, front(), SetKind::VerdictMap),
        set(SERVED, vec![address], SetKind::Set),
    ];
    for (maps, front) in [(BY_ADDRESS, front()), (BY_PORT, port())] {
        let indexed = [front.clone(), vec![Mark]].concat();
        let endpoint = || SetKind::Map(vec![address, InetService]);
        sets.push(set(maps.endpoints, indexed.clone(), endpoint()));
        sets.push(set(maps.choices, indexed.clone(), SetKind::Map(vec![Mark])));
        sets.push(set(maps.pins, indexed, endpoint()));
        let remembered = SetKind::Dynamic { data: vec![Mark], size: AFFINITY_SIZE };
        sets.push(set(maps.affinity, [vec![address], front].concat(), remembered));
    }
    sets
}

fn services(place: &Place) -> Vec<Rule> {
    let from_outside = || [source_in(place.cluster, false), vec![fib(true), is(0, false, RTN_LOCAL)]].concat();
    let vmap = |map: &str| Expr::MapVerdict { map: map.to_owned(), sreg: reg(0) };
    let front = || load_front(place.family);
    let own = place.resolver.map(|ip| [destination_is(ip, true), vec![Expr::Verdict(Verdict::Return)]].concat());
    let rest = vec![
        [front(), vec![vmap(GUARDS)]].concat(),
        [from_outside(), front(), vec![vmap(SERVICES_OUTSIDE)]].concat(),
        [front(), vec![vmap(SERVICES)]].concat(),
        // Like kube-proxy on nftables: node ports are not served on loopback.
        [destination_in(loopback(place.family), true), vec![Expr::Verdict(Verdict::Return)]].concat(),
        vec![fib(false), is(0, false, RTN_LOCAL), Expr::Verdict(Verdict::Return)],
        [from_outside(), load_port(0), vec![vmap(NODE_PORTS_OUTSIDE)]].concat(),
        [load_port(0), vec![vmap(NODE_PORTS)]].concat(),
    ];
    own.into_iter().chain(rest).collect()
}

fn prerouting(place: &Place) -> Vec<Rule> {
    vec![
        // Clients outside that reach a ClusterIP through this node get their answers through it too.
        [source_in(place.cluster, false), destination_in(place.services, true), mark()].concat(),
        vec![jump("services")],
    ]
}

fn postrouting(place: &Place) -> Vec<Rule> {
    let marked = || {
        let mask = MARK.to_ne_bytes().to_vec();
        vec![
            Expr::Meta { dreg: reg(0), key: MetaKey::Mark },
            Expr::Bitwise { sreg: reg(0), dreg: reg(0), mask, xor: vec![0; 4] },
            is(0, true, MARK),
        ]
    };
    // Interfaces of pods have no address of the host, so masquerade would pick just any.
    let family = place.family;
    let snat = || {
        let address = Expr::Immediate { dreg: reg(0), data: octets(place.node) };
        vec![address, Expr::Snat { family: family.into(), addr: reg(0) }]
    };
    // Neither have interfaces between nodes.
    let between_nodes = vec![
        Expr::Meta { dreg: reg(0), key: MetaKey::OutName },
        Expr::Cmp { sreg: reg(0), equal: true, data: NAMES.as_bytes().to_vec() },
    ];
    let known = Expr::InSet { set: HAIRPIN.to_owned(), sreg: reg(0) };
    let pair = vec![source(family, 0), destination(family, words(family)), known];
    vec![
        [marked(), destination_in(place.cluster, true), snat()].concat(),
        [between_nodes, destination_in(place.cluster, false), snat()].concat(),
        [marked(), vec![Expr::Masquerade]].concat(),
        [pair, snat()].concat(),
        [source_in(place.cluster, true), destination_in(place.cluster, false), vec![Expr::Masquerade]].concat(),
    ]
}

/// A pod may not send from another's address. The interface's `rp_filter` is not enough: the kernel uses the higher of that and
/// `conf/all/rp_filter`, which distributions set to 2 (loose).
fn no_false_senders(pods: &str) -> Rule {
    vec![
        Expr::Meta { dreg: reg(0), key: MetaKey::InName },
        Expr::Cmp { sreg: reg(0), equal: true, data: pods.as_bytes().to_vec() },
        Expr::FibWayBack { dreg: reg(0) },
        is(0, true, 0),
        Expr::Counter,
        Expr::Verdict(Verdict::Drop),
    ]
}

fn input(place: &Place) -> Vec<Rule> {
    let family = place.family;
    let mut rules = vec![established(), refuse_front(family), refuse_node_port(), refuse_untranslated(family)];
    rules.extend(place.resolver.map(only_dns));
    rules
}

/// The host's firewall is opened for the resolver's address, so services that listen on all addresses must not be reachable there.
fn only_dns(resolver: IpAddr) -> Rule {
    let icmp = if resolver.is_ipv4() { 1 } else { 58 };
    let other_port = vec![
        Expr::Cmp { sreg: reg(0), equal: false, data: vec![icmp] },
        Expr::Cmp { sreg: reg(1), equal: false, data: crate::dns::PORT.to_be_bytes().to_vec() },
        Expr::Verdict(Verdict::Goto("reject".to_owned())),
    ];
    [destination_is(resolver, true), load_port(0), other_port].concat()
}

fn forward(place: &Place) -> Vec<Rule> {
    vec![
        established(),
        // Such a packet would leave untranslated and be answered by a reset.
        [source_in(place.cluster, true), state(INVALID), vec![Expr::Counter, Expr::Verdict(Verdict::Drop)]].concat(),
        refuse_front(place.family),
        refuse_untranslated(place.family),
        [destination_in(place.services, true), vec![Expr::Verdict(Verdict::Goto("reject".to_owned()))]].concat(),
    ]
}

fn output(place: &Place) -> Vec<Rule> {
    let others = place.resolver.map(|ip| destination_is(ip, false)).unwrap_or_default();
    let refuse = vec![Expr::Verdict(Verdict::Goto("reject".to_owned()))];
    vec![
        established(),
        refuse_front(place.family),
        refuse_node_port(),
        refuse_untranslated(place.family),
        [destination_in(place.services, true), others, refuse].concat(),
    ]
}

fn reject(family: IpFamily) -> Vec<Rule> {
    let tcp = Expr::Cmp { sreg: reg(0), equal: true, data: vec![6] };
    vec![
        vec![Expr::Meta { dreg: reg(0), key: MetaKey::L4Proto }, tcp, Expr::RejectTcp],
        vec![Expr::RejectIcmp { family: family.into() }],
    ]
}

fn refuse_front(family: IpFamily) -> Rule {
    let known = Expr::InSet { set: REFUSED.to_owned(), sreg: reg(0) };
    [load_front(family), vec![known, Expr::Verdict(Verdict::Goto("reject".to_owned()))]].concat()
}

/// Such an address may be pinged, where somebody has it.
fn refuse_untranslated(family: IpFamily) -> Rule {
    let icmp = if family == IpFamily::V4 { 1 } else { 58 };
    vec![
        destination(family, 0),
        Expr::InSet { set: SERVED.to_owned(), sreg: reg(0) },
        Expr::Meta { dreg: reg(0), key: MetaKey::L4Proto },
        Expr::Cmp { sreg: reg(0), equal: false, data: vec![icmp] },
        Expr::Verdict(Verdict::Goto("reject".to_owned())),
    ]
}

fn refuse_node_port() -> Rule {
    let known = Expr::InSet { set: NODE_PORTS_REFUSED.to_owned(), sreg: reg(0) };
    let local = vec![fib(false), is(0, true, RTN_LOCAL)];
    [local, load_port(0), vec![known, Expr::Verdict(Verdict::Goto("reject".to_owned()))]].concat()
}
