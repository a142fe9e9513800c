//! The static part of the Service table: sets and base chains.

use crate::interface::{IpFamily, octets};
use crate::links::backends::DEVICE_PREFIX;
use crate::nft::{BaseChain, DataType, Expr, Hook, MetaKey, Op, Set, SetKind, Verdict, reg};
use crate::rules::balance::balancer_ops;
use crate::rules::family_config::FamilyConfig;
use crate::rules::model::Balancer;
use crate::rules::parts::{
    CT_STATE_INVALID, MASQUERADE_MARK, RTN_LOCAL, Rule, accept_established, address_registers, clear_masquerade_mark,
    ct_state, destination_in, destination_is, destination_is_not, destination_not_in, jump, load_destination,
    load_destination_type, load_frontend, load_port, load_source, load_source_type, loopback, mark_for_masquerade,
    number_is, number_is_not, repeat_verdict_lookups, source_in, source_not_in,
};
use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Frontends with an address → chain.
pub const SERVICES: &str = "svc";
/// The same, as clients outside the cluster see it.
pub const SERVICES_OUTSIDE: &str = "svc-outside";
/// Node ports → chain.
pub const NODE_PORTS: &str = "np";
/// The same, as clients outside the cluster see it.
pub const NODE_PORTS_OUTSIDE: &str = "np-outside";

/// Names of the endpoint and affinity maps. Node ports have their own, whose keys have no address.
#[derive(Debug, PartialEq, Eq)]
pub struct Maps {
    /// Frontend and index → endpoint.
    pub endpoints: &'static str,
    /// Client and frontend → endpoint ID.
    pub affinity: &'static str,
    /// Frontend and index → endpoint ID.
    pub choices: &'static str,
    /// Frontend and endpoint ID → endpoint: the valid targets of session affinity.
    pub pins: &'static str,
}

/// The maps for Service addresses.
pub const BY_ADDRESS: Maps = Maps { endpoints: "eps", affinity: "aff", choices: "choices", pins: "pins" };
/// The maps for node ports.
pub const BY_PORT: Maps = Maps { endpoints: "np-eps", affinity: "np-aff", choices: "np-choices", pins: "np-pins" };

/// Frontends with an address that have no endpoints.
pub const NO_ENDPOINTS: &str = "noeps";
/// Node ports that have no endpoints.
pub const NODE_PORTS_NO_ENDPOINTS: &str = "np-noeps";
/// Restricted frontends → the chain that checks the source.
pub const SOURCE_RANGES: &str = "guards";
/// Addresses on which only Service ports are served.
pub const SERVICE_ONLY_IPS: &str = "served";
/// Local endpoints, as (source, destination) pairs.
pub const HAIRPIN: &str = "hairpin";

/// Maximum number of session affinity entries across all Services.
const AFFINITY_SIZE: u32 = 1 << 20;

/// The part of the table that does not depend on Services. `pod_prefix` is the name prefix of pod interfaces.
pub fn base_ops(config: &FamilyConfig, pod_prefix: &str) -> Vec<Op> {
    let mut ops = vec![Op::AddTable];
    ops.extend(sets(config.family).into_iter().map(Op::AddSet));
    ops.extend(["reject", "services"].map(|name| Op::AddChain { name: name.to_owned(), base: None }));

    let nat = |hook, priority| Some(BaseChain { kind: "nat", hook, priority });
    let filter = |hook| Some(BaseChain { kind: "filter", hook, priority: 0 });
    let chains = [
        ("nat-prerouting", nat(Hook::Prerouting, -100)),
        ("nat-output", nat(Hook::Output, -100)),
        ("nat-postrouting", nat(Hook::Postrouting, 100)),
        // Before connections are tracked.
        ("filter-prerouting", Some(BaseChain { kind: "filter", hook: Hook::Prerouting, priority: -300 })),
        ("filter-input", filter(Hook::Input)),
        ("filter-forward", filter(Hook::Forward)),
        ("filter-output", filter(Hook::Output)),
    ];
    ops.extend(chains.map(|(name, base)| Op::AddChain { name: name.to_owned(), base }));

    for (chain, rules) in [
        ("reject", reject(config.family)),
        ("services", services(config)),
        ("nat-prerouting", prerouting(config)),
        ("nat-output", vec![vec![jump("services")]]),
        ("nat-postrouting", postrouting(config)),
        ("filter-prerouting", vec![drop_spoofed_sources(pod_prefix)]),
        ("filter-input", input(config)),
        ("filter-forward", forward(config)),
        ("filter-output", output(config)),
    ] {
        ops.extend(rules.into_iter().map(|exprs| Op::AddRule { chain: chain.to_owned(), exprs }));
    }

    ops
}

/// A transaction that uses every set kind and expression and leaves nothing behind, to probe the kernel's support.
pub fn probe(family: IpFamily) -> Vec<Op> {
    let net = match family {
        IpFamily::V4 => IpNet::new_assert(Ipv4Addr::new(192, 0, 2, 0).into(), 24),
        IpFamily::V6 => IpNet::new_assert(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0).into(), 64),
    };
    let node_ip = net.network();
    let resolver = Some(net.network());
    let config = FamilyConfig { family, node_ip, pod_cidr: net, cluster_cidr: net, service_cidr: net, resolver };

    let mut ops = base_ops(&config, "rm");
    // No base chains, so that no packet is affected even briefly.
    for op in &mut ops {
        if let Op::AddChain { base, .. } = op {
            *base = None;
        }
    }

    for mark in [false, true] {
        let balancer = Balancer { node_port: false, mark, affinity: Some(1), local: false, count: 1 };
        ops.extend(balancer_ops(&balancer, &config));
    }

    ops.push(Op::DeleteTable);
    ops
}

fn sets(family: IpFamily) -> Vec<Set> {
    use DataType::{InetProto, InetService, Mark};
    let address = DataType::address(family);
    let frontend = || vec![address, InetProto, InetService];
    let port = || vec![InetProto, InetService];
    let set = |name: &'static str, key, kind| Set { name: name.into(), key, kind };

    let mut sets = vec![
        set(SERVICES, frontend(), SetKind::VerdictMap),
        set(SERVICES_OUTSIDE, frontend(), SetKind::VerdictMap),
        set(NODE_PORTS, port(), SetKind::VerdictMap),
        set(NODE_PORTS_OUTSIDE, port(), SetKind::VerdictMap),
        set(NO_ENDPOINTS, frontend(), SetKind::Set),
        set(NODE_PORTS_NO_ENDPOINTS, port(), SetKind::Set),
        set(HAIRPIN, vec![address, address], SetKind::Set),
        set(SOURCE_RANGES, frontend(), SetKind::VerdictMap),
        set(SERVICE_ONLY_IPS, vec![address], SetKind::Set),
    ];

    for (maps, frontend) in [(BY_ADDRESS, frontend()), (BY_PORT, port())] {
        let indexed = [frontend.clone(), vec![Mark]].concat();
        let endpoint = || SetKind::Map(vec![address, InetService]);
        sets.push(set(maps.endpoints, indexed.clone(), endpoint()));
        sets.push(set(maps.choices, indexed.clone(), SetKind::Map(vec![Mark])));
        sets.push(set(maps.pins, indexed, endpoint()));
        let affinity = SetKind::Dynamic { data: vec![Mark], size: AFFINITY_SIZE };
        sets.push(set(maps.affinity, [vec![address], frontend].concat(), affinity));
    }

    sets
}

fn services(config: &FamilyConfig) -> Vec<Rule> {
    let from_outside =
        || [source_not_in(config.cluster_cidr), vec![load_source_type(), number_is_not(RTN_LOCAL)]].concat();
    let vmap = |map: &str| Expr::MapVerdict { map: map.to_owned(), sreg: reg(0) };
    let frontend = || load_frontend(config.family);
    let skip_resolver = config.resolver.map(|ip| [destination_is(ip), vec![Expr::Verdict(Verdict::Return)]].concat());
    let local = loopback(config.family);
    let rest = vec![
        // A packet with a loopback source cannot be routed to a pod. The agent's proxy serves these ports.
        [source_in(local), destination_in(local), vec![Expr::Verdict(Verdict::Return)]].concat(),
        [frontend(), vec![vmap(SOURCE_RANGES)]].concat(),
        [from_outside(), frontend(), vec![vmap(SERVICES_OUTSIDE)]].concat(),
        [frontend(), vec![vmap(SERVICES)]].concat(),
        [destination_in(local), vec![Expr::Verdict(Verdict::Return)]].concat(),
        vec![load_destination_type(), number_is_not(RTN_LOCAL), Expr::Verdict(Verdict::Return)],
        [from_outside(), load_port(0), vec![vmap(NODE_PORTS_OUTSIDE)]].concat(),
        [load_port(0), vec![vmap(NODE_PORTS)]].concat(),
    ];

    repeat_verdict_lookups(skip_resolver.into_iter().chain(rest))
}

fn prerouting(config: &FamilyConfig) -> Vec<Rule> {
    vec![
        // Otherwise a pod or neighbour that routes 127.0.0.1 here would reach host ports that are bound to it.
        [destination_in(loopback(config.family)), vec![Expr::Verdict(Verdict::Return)]].concat(),
        // Masquerade external clients that reach a ClusterIP through this node, so that replies return through it.
        [source_not_in(config.cluster_cidr), destination_in(config.service_cidr), mark_for_masquerade()].concat(),
        vec![jump("services")],
    ]
}

fn postrouting(config: &FamilyConfig) -> Vec<Rule> {
    let marked = || {
        let mask = MASQUERADE_MARK.to_ne_bytes().to_vec();
        vec![
            Expr::Meta { dreg: reg(0), key: MetaKey::Mark },
            Expr::Bitwise { sreg: reg(0), dreg: reg(0), mask, xor: vec![0; 4] },
            number_is(MASQUERADE_MARK),
        ]
    };

    // Pod interfaces have no host address, so masquerade would pick an arbitrary one.
    let family = config.family;
    let snat = || {
        let address = Expr::Immediate { dreg: reg(0), data: octets(config.node_ip) };
        vec![address, Expr::Snat { family: family.into(), addr: reg(0) }]
    };

    // The same holds for inter-node interfaces.
    let via_overlay = vec![
        Expr::Meta { dreg: reg(0), key: MetaKey::OutName },
        Expr::Cmp { sreg: reg(0), equal: true, data: DEVICE_PREFIX.as_bytes().to_vec() },
    ];
    let in_set = Expr::InSet { set: HAIRPIN.to_owned(), sreg: reg(0) };
    let pair = vec![load_source(family, 0), load_destination(family, address_registers(family)), in_set];

    // A VXLAN packet inherits the mark of the packet inside it. If that were still set, the outer packet would be
    // masqueraded too, which corrupts its UDP checksum.
    vec![
        [marked(), destination_in(config.cluster_cidr), clear_masquerade_mark(), snat()].concat(),
        [via_overlay, destination_not_in(config.cluster_cidr), clear_masquerade_mark(), snat()].concat(),
        [marked(), clear_masquerade_mark(), vec![Expr::Masquerade]].concat(),
        [pair, snat()].concat(),
        [source_in(config.cluster_cidr), destination_not_in(config.cluster_cidr), vec![Expr::Masquerade]].concat(),
    ]
}

/// A pod may not send from another's address. The interface's `rp_filter` is not enough: the kernel uses the higher of that and
/// `conf/all/rp_filter`, which distributions set to 2 (loose).
pub fn drop_spoofed_sources(pod_prefix: &str) -> Rule {
    vec![
        Expr::Meta { dreg: reg(0), key: MetaKey::InName },
        Expr::Cmp { sreg: reg(0), equal: true, data: pod_prefix.as_bytes().to_vec() },
        Expr::FibReversePath { dreg: reg(0) },
        number_is(0),
        Expr::Counter,
        Expr::Verdict(Verdict::Drop),
    ]
}

fn input(config: &FamilyConfig) -> Vec<Rule> {
    let family = config.family;
    let mut rules = vec![
        accept_established(),
        reject_without_endpoints(family),
        reject_node_port_without_endpoints(),
        reject_untranslated(family),
    ];
    rules.extend(config.resolver.map(only_dns));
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
    [destination_is(resolver), load_port(0), other_port].concat()
}

fn forward(config: &FamilyConfig) -> Vec<Rule> {
    vec![
        accept_established(),
        // Such a packet would leave untranslated and be answered by a reset.
        [source_in(config.cluster_cidr), ct_state(CT_STATE_INVALID), vec![Expr::Counter, Expr::Verdict(Verdict::Drop)]]
            .concat(),
        reject_without_endpoints(config.family),
        reject_untranslated(config.family),
        [destination_in(config.service_cidr), vec![Expr::Verdict(Verdict::Goto("reject".to_owned()))]].concat(),
    ]
}

fn output(config: &FamilyConfig) -> Vec<Rule> {
    let not_resolver = config.resolver.map(destination_is_not).unwrap_or_default();
    let goto_reject = vec![Expr::Verdict(Verdict::Goto("reject".to_owned()))];
    vec![
        accept_established(),
        reject_without_endpoints(config.family),
        reject_node_port_without_endpoints(),
        reject_untranslated(config.family),
        [destination_in(config.service_cidr), not_resolver, goto_reject].concat(),
    ]
}

/// The rules of a chain that refuses every connection.
pub fn reject(family: IpFamily) -> Vec<Rule> {
    let tcp = Expr::Cmp { sreg: reg(0), equal: true, data: vec![6] };
    vec![
        vec![Expr::Meta { dreg: reg(0), key: MetaKey::L4Proto }, tcp, Expr::RejectTcp],
        vec![Expr::RejectIcmp { family: family.into() }],
    ]
}

fn reject_without_endpoints(family: IpFamily) -> Rule {
    let in_set = Expr::InSet { set: NO_ENDPOINTS.to_owned(), sreg: reg(0) };
    [load_frontend(family), vec![in_set, Expr::Verdict(Verdict::Goto("reject".to_owned()))]].concat()
}

/// ICMP is exempt, so that the address can be pinged where it is assigned.
fn reject_untranslated(family: IpFamily) -> Rule {
    let icmp = if family == IpFamily::V4 { 1 } else { 58 };
    vec![
        load_destination(family, 0),
        Expr::InSet { set: SERVICE_ONLY_IPS.to_owned(), sreg: reg(0) },
        Expr::Meta { dreg: reg(0), key: MetaKey::L4Proto },
        Expr::Cmp { sreg: reg(0), equal: false, data: vec![icmp] },
        Expr::Verdict(Verdict::Goto("reject".to_owned())),
    ]
}

fn reject_node_port_without_endpoints() -> Rule {
    let in_set = Expr::InSet { set: NODE_PORTS_NO_ENDPOINTS.to_owned(), sreg: reg(0) };
    let local = vec![load_destination_type(), number_is(RTN_LOCAL)];
    [local, load_port(0), vec![in_set, Expr::Verdict(Verdict::Goto("reject".to_owned()))]].concat()
}
