//! Loss, partitions and DNS failure: nftables rules on the host's end of a pod's veth pair, where a drop gives the
//! sender no error. Peers are matched before and after NAT, so a Service is no way around a partition.

use crate::interface::{KernelError, NetworkError};
use crate::nft::{
    BaseChain, DataType, Element, Expr, Family, Header, Hook, MetaKey, NftSocket, Op, Set, SetKind, Verdict, reg,
};
use raftsman_api::faults::Direction;
use std::collections::BTreeSet;
use std::net::IpAddr;

const PEERS: &str = "peers";
/// The random numbers below 100 for which a packet is dropped.
const LOST: &str = "lost";
/// Marks a packet that survived the draw before NAT, so that it is exempt from the one after NAT.
const SURVIVED: u32 = 0x0100_0000;
const DNS_PORT: u16 = 53;

/// The packets to drop.
#[derive(Debug, Clone)]
pub enum DropRule {
    /// A pod can have only one such rule below 100 percent at a time.
    Traffic {
        peers: Option<Vec<IpAddr>>,
        direction: Direction,
        percent: u32,
    },
    DnsQueries,
}

/// Owns the tables of one rule. The kernel deletes them when the socket is closed.
pub struct DropFilter {
    _socket: NftSocket,
}

impl DropFilter {
    /// Applies a rule to the pod that has this host interface and these addresses. Blocks.
    pub fn start(veth: &str, addresses: &[IpAddr], rule: &DropRule) -> Result<Self, NetworkError> {
        let failed =
            |error: KernelError| NetworkError::kernel("add an owned nftables table, which needs Linux 5.12", error);

        let mut socket = NftSocket::open().map_err(|error| failed(error.into()))?;
        let table = format!("pod-fault-{:016x}", rand::random::<u64>());

        for address in addresses {
            let family = if address.is_ipv4() { Family::Ip } else { Family::Ip6 };
            socket.commit(family, &table, &render(veth, family, rule)).map_err(|error| failed(error.into()))?;
        }

        Ok(Self { _socket: socket })
    }
}

fn render(veth: &str, family: Family, rule: &DropRule) -> Vec<Op> {
    let mut ops = vec![Op::AddOwnedTable];
    let DropRule::Traffic { peers, direction, percent } = rule else {
        let rules = [libc::IPPROTO_UDP, libc::IPPROTO_TCP].map(|protocol| drop_dns(veth, protocol as u8));
        ops.extend(chain(Hook::Prerouting, -300, rules.to_vec()));
        return ops;
    };

    let peer_keys = peers.iter().flatten().filter_map(|peer| match (peer, family) {
        (IpAddr::V4(peer), Family::Ip) => Some(peer.octets().to_vec()),
        (IpAddr::V6(peer), Family::Ip6) => Some(peer.octets().to_vec()),
        _ => None,
    });
    let address_type = if family == Family::Ip { DataType::Ipv4Addr } else { DataType::Ipv6Addr };
    ops.extend(set(PEERS, address_type, peer_keys.collect()));
    ops.extend(set(LOST, DataType::Mark, (0..*percent).map(|number| number.to_ne_bytes().to_vec()).collect()));

    let hooks: &[Hook] = match direction {
        Direction::To => &[Hook::Prerouting],
        Direction::From => &[Hook::Postrouting],
        Direction::Both => &[Hook::Prerouting, Hook::Postrouting],
    };

    for &hook in hooks {
        let mut selected = match_interface(veth, hook);
        if peers.is_some() {
            selected.extend(match_peer(family, hook));
        }

        let mut draw = selected.clone();
        if *percent < 100 {
            draw.extend([Expr::Random { dreg: reg(0), modulus: 100, offset: 0 }, in_set(LOST)]);
        }
        draw.push(Expr::Verdict(Verdict::Drop));

        let mut before_nat = vec![draw.clone()];
        let mut after_nat = vec![draw];
        if *percent < 100 {
            before_nat.push([selected, store_mark(SURVIVED)].concat());
            after_nat.insert(0, accept_survivor(veth, hook));
        }

        ops.extend(chain(hook, -300, before_nat));
        ops.extend(chain(hook, 300, after_nat));
    }

    ops
}

fn drop_dns(veth: &str, protocol: u8) -> Vec<Expr> {
    let mut rule = match_interface(veth, Hook::Prerouting);
    rule.extend([
        Expr::Meta { dreg: reg(0), key: MetaKey::L4Proto },
        equals(&[protocol]),
        Expr::Payload { dreg: reg(0), header: Header::Transport, offset: 2, len: 2 },
        equals(&DNS_PORT.to_be_bytes()),
        Expr::Verdict(Verdict::Drop),
    ]);
    rule
}

fn accept_survivor(veth: &str, hook: Hook) -> Vec<Expr> {
    let mut rule = match_interface(veth, hook);
    rule.extend(load_mark(SURVIVED, 0));
    rule.push(equals(&SURVIVED.to_ne_bytes()));
    rule.extend(store_mark(0));
    rule.push(Expr::Verdict(Verdict::Accept));
    rule
}

fn match_interface(veth: &str, hook: Hook) -> Vec<Expr> {
    let key = if hook == Hook::Prerouting { MetaKey::InName } else { MetaKey::OutName };
    let mut name = veth.as_bytes().to_vec();
    name.resize(libc::IFNAMSIZ, 0);

    vec![Expr::Meta { dreg: reg(0), key }, equals(&name)]
}

fn match_peer(family: Family, hook: Hook) -> [Expr; 2] {
    let len = if family == Family::Ip { 4 } else { 16 };
    let source_offset = if family == Family::Ip { 12 } else { 8 };
    let offset = if hook == Hook::Prerouting { source_offset + len } else { source_offset };

    [Expr::Payload { dreg: reg(0), header: Header::Network, offset, len }, in_set(PEERS)]
}

fn load_mark(mask: u32, xor: u32) -> Vec<Expr> {
    vec![
        Expr::Meta { dreg: reg(0), key: MetaKey::Mark },
        Expr::Bitwise {
            sreg: reg(0),
            dreg: reg(0),
            mask: mask.to_ne_bytes().to_vec(),
            xor: xor.to_ne_bytes().to_vec(),
        },
    ]
}

fn store_mark(bit: u32) -> Vec<Expr> {
    let mut exprs = load_mark(!SURVIVED, bit);
    exprs.push(Expr::MetaSet { sreg: reg(0), key: MetaKey::Mark });
    exprs
}

fn equals(data: &[u8]) -> Expr {
    Expr::Cmp { sreg: reg(0), equal: true, data: data.to_vec() }
}

fn in_set(name: &str) -> Expr {
    Expr::InSet { set: name.to_owned(), sreg: reg(0) }
}

fn set(name: &'static str, key: DataType, keys: BTreeSet<Vec<u8>>) -> Vec<Op> {
    let mut ops = vec![Op::AddSet(Set { name: name.into(), key: vec![key], kind: SetKind::Set })];
    if !keys.is_empty() {
        let elements = keys.into_iter().map(|key| Element { key, data: None, expiry: None }).collect();
        ops.push(Op::AddElements { set: name.into(), elements });
    }
    ops
}

fn chain(hook: Hook, priority: i32, rules: Vec<Vec<Expr>>) -> Vec<Op> {
    let name = format!("{hook:?}{priority}");
    let mut ops = vec![Op::AddChain { name: name.clone(), base: Some(BaseChain { kind: "filter", hook, priority }) }];
    ops.extend(rules.into_iter().map(|exprs| Op::AddRule { chain: name.clone(), exprs }));
    ops
}
