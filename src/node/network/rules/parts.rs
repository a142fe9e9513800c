//! Building blocks of nftables rules.

use crate::interface::{IpFamily, Protocol, octets};
use crate::nft::{Expr, Header, MetaKey, Verdict, reg};
use crate::rules::protocol_number;
use ipnet::IpNet;
use std::net::IpAddr;

/// A rule: its expressions, in order.
pub type Rule = Vec<Expr>;

/// The mark bit that requests masquerading; the same as kube-proxy's.
pub const MASQUERADE_MARK: u32 = 0x4000;
/// `NF_CT_STATE_BIT(IP_CT_ESTABLISHED) | NF_CT_STATE_BIT(IP_CT_RELATED)`.
const ESTABLISHED_OR_RELATED: u32 = 0b110;
/// `NF_CT_STATE_INVALID_BIT`.
pub const CT_STATE_INVALID: u32 = 1;
/// `NF_CT_STATE_BIT(IP_CT_NEW)`.
pub const CT_STATE_NEW: u32 = 0b1000;
/// The address type of this host's own addresses.
pub const RTN_LOCAL: u32 = 2;

/// Repeats each rule that looks up a verdict map.
///
/// A lookup can miss both the old and the new element while a transaction replaces one by the other. Linux 6.17 made this
/// rare, but not impossible. The second lookup begins after the commit, and finds the new element.
pub fn repeat_verdict_lookups(rules: impl IntoIterator<Item = Rule>) -> Vec<Rule> {
    let mut repeated = Vec::new();
    for rule in rules {
        if matches!(rule.last(), Some(Expr::MapVerdict { .. })) {
            repeated.push(rule.clone());
        }
        repeated.push(rule);
    }

    repeated
}

pub fn jump(chain: &str) -> Expr {
    Expr::Verdict(Verdict::Jump(chain.to_owned()))
}

/// How many registers an address takes.
pub fn address_registers(family: IpFamily) -> u32 {
    u32::from(family.bits()) / 32
}

/// Loads the source address, starting at `register`.
pub fn load_source(family: IpFamily, register: u32) -> Expr {
    let offset = if family == IpFamily::V4 { 12 } else { 8 };
    Expr::Payload { dreg: reg(register), header: Header::Network, offset, len: address_registers(family) * 4 }
}

/// Loads the destination address, starting at `register`.
pub fn load_destination(family: IpFamily, register: u32) -> Expr {
    let offset = if family == IpFamily::V4 { 16 } else { 24 };
    Expr::Payload { dreg: reg(register), header: Header::Network, offset, len: address_registers(family) * 4 }
}

/// Loads the destination address, protocol and port, starting at register 0.
pub fn load_frontend(family: IpFamily) -> Rule {
    [vec![load_destination(family, 0)], load_port(address_registers(family))].concat()
}

/// Loads protocol and destination port to a register and the next.
pub fn load_port(register: u32) -> Rule {
    vec![
        Expr::Meta { dreg: reg(register), key: MetaKey::L4Proto },
        Expr::Payload { dreg: reg(register + 1), header: Header::Transport, offset: 2, len: 2 },
    ]
}

/// Matches a protocol and destination port.
pub fn to_port(protocol: Protocol, port: u16) -> Rule {
    let comparisons = vec![
        Expr::Cmp { sreg: reg(0), equal: true, data: vec![protocol_number(protocol)] },
        Expr::Cmp { sreg: reg(1), equal: true, data: port.to_be_bytes().to_vec() },
    ];

    [load_port(0), comparisons].concat()
}

/// Matches if the input interface's name starts with `prefix`.
pub fn arrives_on(prefix: &str) -> Rule {
    interface_starts_with(MetaKey::InName, prefix)
}

/// Matches if the output interface's name starts with `prefix`.
pub fn leaves_on(prefix: &str) -> Rule {
    interface_starts_with(MetaKey::OutName, prefix)
}

/// Matches unless the output interface's name starts with `prefix`.
pub fn does_not_leave_on(prefix: &str) -> Rule {
    vec![Expr::Meta { dreg: reg(0), key: MetaKey::OutName }, differs_from(prefix.as_bytes().to_vec())]
}

fn interface_starts_with(key: MetaKey, prefix: &str) -> Rule {
    vec![Expr::Meta { dreg: reg(0), key }, equals(prefix.as_bytes().to_vec())]
}

/// Loads the address type of the source to register 0.
pub fn load_source_type() -> Expr {
    Expr::FibType { dreg: reg(0), source: true }
}

/// Loads the address type of the destination to register 0.
pub fn load_destination_type() -> Expr {
    Expr::FibType { dreg: reg(0), source: false }
}

/// Matches if register 0 starts with `data`.
pub fn equals(data: Vec<u8>) -> Expr {
    Expr::Cmp { sreg: reg(0), equal: true, data }
}

pub fn differs_from(data: Vec<u8>) -> Expr {
    Expr::Cmp { sreg: reg(0), equal: false, data }
}

/// Matches if register 0 has this number, in the host's byte order.
pub fn number_is(value: u32) -> Expr {
    equals(value.to_ne_bytes().to_vec())
}

pub fn number_is_not(value: u32) -> Expr {
    differs_from(value.to_ne_bytes().to_vec())
}

/// Compares the network part of an address with `net`.
fn compare_network(load: fn(IpFamily, u32) -> Expr, net: IpNet, compare: fn(Vec<u8>) -> Expr) -> Rule {
    let mask = octets(net.netmask());
    let xor = vec![0; mask.len()];

    vec![
        load(IpFamily::of_cidr(net), 0),
        Expr::Bitwise { sreg: reg(0), dreg: reg(0), mask, xor },
        compare(octets(net.network())),
    ]
}

pub fn source_in(net: IpNet) -> Rule {
    compare_network(load_source, net, equals)
}

pub fn source_not_in(net: IpNet) -> Rule {
    compare_network(load_source, net, differs_from)
}

pub fn destination_in(net: IpNet) -> Rule {
    compare_network(load_destination, net, equals)
}

pub fn destination_not_in(net: IpNet) -> Rule {
    compare_network(load_destination, net, differs_from)
}

pub fn destination_is(ip: IpAddr) -> Rule {
    vec![load_destination(IpFamily::of(ip), 0), equals(octets(ip))]
}

pub fn destination_is_not(ip: IpAddr) -> Rule {
    vec![load_destination(IpFamily::of(ip), 0), differs_from(octets(ip))]
}

/// The family's loopback CIDR.
pub fn loopback(family: IpFamily) -> IpNet {
    IpNet::new_assert(family.loopback(), if family == IpFamily::V4 { 8 } else { 128 }).trunc()
}

/// Sets [`MASQUERADE_MARK`] in the packet mark.
pub fn mark_for_masquerade() -> Rule {
    replace_masquerade_mark(MASQUERADE_MARK)
}

/// Clears [`MASQUERADE_MARK`] in the packet mark.
pub fn clear_masquerade_mark() -> Rule {
    replace_masquerade_mark(0)
}

fn replace_masquerade_mark(bits: u32) -> Rule {
    vec![
        Expr::Meta { dreg: reg(0), key: MetaKey::Mark },
        Expr::Bitwise {
            sreg: reg(0),
            dreg: reg(0),
            mask: (!MASQUERADE_MARK).to_ne_bytes().to_vec(),
            xor: bits.to_ne_bytes().to_vec(),
        },
        Expr::MetaSet { sreg: reg(0), key: MetaKey::Mark },
    ]
}

/// Matches if the connection has one of these states.
pub fn ct_state(bits: u32) -> Rule {
    vec![
        Expr::CtState { dreg: reg(0) },
        Expr::Bitwise { sreg: reg(0), dreg: reg(0), mask: bits.to_ne_bytes().to_vec(), xor: vec![0; 4] },
        number_is_not(0),
    ]
}

/// Accepts packets of established and related connections.
pub fn accept_established() -> Rule {
    [ct_state(ESTABLISHED_OR_RELATED), vec![Expr::Verdict(Verdict::Accept)]].concat()
}
