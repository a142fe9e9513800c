//! Plans the machine's nf_tables tables for one local cluster.

use crate::plan::LocalCluster;
use ipnet::IpNet;
use raftsman_network::nft::{
    BaseChain, ChainPolicy, Expr, Family, FilterHook, Header, Hook, MetaKey, Op, Verdict, reg,
};
use std::net::IpAddr;

const FILTER_CHAIN: &str = "forward";
const NAT_CHAIN: &str = "postrouting";
/// `NF_IP_PRI_NAT_SRC`.
const SRCNAT_PRIORITY: i32 = 100;
/// Maximum length of an interface name, including the NUL.
const IFNAMSIZ: usize = 16;

#[derive(Clone, Copy)]
enum Address {
    Source,
    Destination,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Equal,
    NotEqual,
}

/// The operations that replace the cluster's table in each IP family that it or one of its federation `peers` uses.
pub(super) fn tables(cluster: &LocalCluster, peers: &[LocalCluster]) -> Vec<(Family, Vec<Op>)> {
    let bridge = cluster.bridge_name();
    let networks = std::iter::once(cluster).chain(peers).map(|member| &member.network);
    let ranges = networks.flat_map(|network| network.pod_cidr.iter().chain(network.service_cidr.iter()).copied());
    let (ipv4_ranges, ipv6_ranges): (Vec<IpNet>, Vec<IpNet>) = ranges.partition(|range| range.addr().is_ipv4());

    let mut ipv4_ops = filter_table(&bridge, &ipv4_ranges);
    ipv4_ops.extend(masquerade(cluster));

    let mut tables = vec![(Family::Ip, ipv4_ops)];
    if !ipv6_ranges.is_empty() {
        tables.push((Family::Ip6, filter_table(&bridge, &ipv6_ranges)));
    }
    tables
}

/// A new table with `iifname BRIDGE oifname != BRIDGE ip saddr RANGE drop`, and the same for `daddr`.
///
/// A rejection would fail connections that succeed on retransmission, once the host has its route.
fn filter_table(bridge: &str, ranges: &[IpNet]) -> Vec<Op> {
    let hook = FilterHook::Ip(Hook::Forward);
    let mut ops = vec![
        // Adding first lets the deletion succeed when there is no table.
        Op::AddUnmanagedTable,
        Op::DeleteTable,
        Op::AddUnmanagedTable,
        Op::AddFilterChain { name: FILTER_CHAIN.to_owned(), hook, policy: ChainPolicy::Accept },
    ];

    for range in ranges {
        for address in [Address::Source, Address::Destination] {
            let mut exprs = match_interface(MetaKey::InName, Comparison::Equal, bridge);
            exprs.extend(match_interface(MetaKey::OutName, Comparison::NotEqual, bridge));
            exprs.extend(match_range(address, Comparison::Equal, *range));
            exprs.extend([Expr::Counter, Expr::Verdict(Verdict::Drop)]);
            ops.push(Op::AddRule { chain: FILTER_CHAIN.to_owned(), exprs });
        }
    }
    ops
}

/// A chain with `ip saddr SUBNET ip daddr != PEER... oifname != BRIDGE masquerade`.
fn masquerade(cluster: &LocalCluster) -> [Op; 2] {
    let mut exprs = match_range(Address::Source, Comparison::Equal, cluster.subnet.into());
    for peer in &cluster.peer_subnets {
        exprs.extend(match_range(Address::Destination, Comparison::NotEqual, (*peer).into()));
    }
    exprs.extend(match_interface(MetaKey::OutName, Comparison::NotEqual, &cluster.bridge_name()));
    exprs.push(Expr::MasqueradeKeepingPort);

    let base = BaseChain { kind: "nat", hook: Hook::Postrouting, priority: SRCNAT_PRIORITY };
    [Op::AddChain { name: NAT_CHAIN.to_owned(), base: Some(base) }, Op::AddRule { chain: NAT_CHAIN.to_owned(), exprs }]
}

fn match_interface(key: MetaKey, comparison: Comparison, name: &str) -> Vec<Expr> {
    let mut data = name.as_bytes().to_vec();
    data.resize(IFNAMSIZ, 0);

    vec![Expr::Meta { dreg: reg(0), key }, Expr::Cmp { sreg: reg(0), equal: comparison == Comparison::Equal, data }]
}

fn match_range(address: Address, comparison: Comparison, range: IpNet) -> Vec<Expr> {
    let (offset, len) = match (range, address) {
        (IpNet::V4(_), Address::Source) => (12, 4),
        (IpNet::V4(_), Address::Destination) => (16, 4),
        (IpNet::V6(_), Address::Source) => (8, 16),
        (IpNet::V6(_), Address::Destination) => (24, 16),
    };
    let mask = octets(range.netmask());

    vec![
        Expr::Payload { dreg: reg(0), header: Header::Network, offset, len },
        Expr::Bitwise { sreg: reg(0), dreg: reg(0), xor: vec![0; mask.len()], mask },
        Expr::Cmp { sreg: reg(0), equal: comparison == Comparison::Equal, data: octets(range.network()) },
    ]
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}
