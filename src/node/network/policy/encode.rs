//! Encodes policy changes as nf_tables operations.

use crate::interface::policy::{CONFINED_GID, SetMember};
use crate::interface::{IpFamily, octets};
use crate::nft::{BaseChain, Data, DataType, Element, Expr, Header, Hook, MetaKey, Op, Set, SetKind, Verdict, reg};
use crate::policy::model::{AllowMatch, Chain, Change, Direction, Lookup};
use crate::policy::ranges::Range;
use crate::rules::parts::{
    Rule, accept_established, address_registers, load_destination, load_frontend, load_source, number_is,
    repeat_verdict_lookups,
};
use crate::rules::protocol_number;
use std::borrow::Cow;
use std::net::IpAddr;

/// Set of (address, address) pairs that lets isolated pods reach themselves.
const SELF: &str = "self";

/// Name of the verdict map from pod addresses to chains.
pub fn verdict_map_name(direction: Direction) -> &'static str {
    match direction {
        Direction::Ingress => "ingress",
        Direction::Egress => "egress",
    }
}

fn chain_name(direction: Direction, number: u32) -> String {
    format!("{}-{number}", verdict_map_name(direction))
}

const PODS: &str = "pods";
const ENDPOINTS: &str = "endpoints";

/// Name of the set with this ID that holds members of this kind.
fn member_set_name(number: u32, member: &SetMember) -> Cow<'static, str> {
    let kind = if member.port.is_some() { ENDPOINTS } else { PODS };
    format!("{kind}-{number}").into()
}

fn set_name(lookup: &Lookup, number: u32) -> String {
    let kind = match lookup {
        Lookup::Pods(_) => PODS,
        Lookup::Endpoints(_) => ENDPOINTS,
        Lookup::Blocks(_) => "blocks",
        Lookup::Ports(_) => "ports",
    };
    format!("{kind}-{number}")
}

/// Number of rules in [`base_ops`].
pub const BASE_RULES: usize = 8;

/// The part of the table that does not depend on pods or policies.
pub fn base_ops(family: IpFamily) -> Vec<Op> {
    let address = DataType::address(family);
    let set = |name: &'static str, key, kind| Op::AddSet(Set { name: name.into(), key, kind });

    // Host traffic does not pass the forward hook, so the host and its pods can always reach each other.
    let hook = BaseChain { kind: "filter", hook: Hook::Forward, priority: 0 };
    let chain = || "forward".to_owned();
    let lookup = |address: Expr, direction| {
        vec![address, Expr::MapVerdict { map: verdict_map_name(direction).to_owned(), sreg: reg(0) }]
    };

    let accept_self = vec![
        load_source(family, 0),
        load_destination(family, address_registers(family)),
        Expr::InSet { set: SELF.to_owned(), sreg: reg(0) },
        Expr::Verdict(Verdict::Accept),
    ];
    let rules = [
        accept_established(),
        accept_self,
        lookup(load_source(family, 0), Direction::Egress),
        lookup(load_destination(family, 0), Direction::Ingress),
    ];

    let mut ops = vec![
        Op::AddTable,
        set(SELF, vec![address, address], SetKind::Set),
        set(verdict_map_name(Direction::Ingress), vec![address], SetKind::VerdictMap),
        set(verdict_map_name(Direction::Egress), vec![address], SetKind::VerdictMap),
        Op::AddChain { name: chain(), base: Some(hook) },
    ];
    ops.extend(repeat_verdict_lookups(rules).into_iter().map(|exprs| Op::AddRule { chain: chain(), exprs }));

    let mut confined = vec![Expr::Meta { dreg: reg(0), key: MetaKey::SocketGid }, number_is(CONFINED_GID)];
    confined.extend(lookup(load_destination(family, 0), Direction::Ingress));
    ops.push(Op::AddChain { name: "output".to_owned(), base: Some(BaseChain { hook: Hook::Output, ..hook }) });
    for exprs in repeat_verdict_lookups([confined]) {
        ops.push(Op::AddRule { chain: "output".to_owned(), exprs });
    }

    ops
}

/// Encodes one transaction, merging consecutive element changes of the same set.
pub fn transaction(changes: &[Change], family: IpFamily) -> Vec<Op> {
    let mut ops = Vec::new();
    for change in changes {
        match change {
            Change::AddSet(number, lookup, members) => ops.extend(new_set(lookup, *number, members, family)),
            Change::DeleteSet(number, lookup) => ops.push(Op::DeleteSet { name: set_name(lookup, *number) }),
            Change::AddKey(number, member) => {
                push_add(&mut ops, member_set_name(*number, member), element(member_key(member), None))
            }
            Change::DeleteKey(number, member) => {
                push_delete(&mut ops, member_set_name(*number, member), member_key(member))
            }
            Change::AddChain(number, chain, sets) => ops.extend(new_chain(chain, *number, sets, family)),
            Change::DeleteChain(number, direction) => {
                ops.push(Op::DeleteChain { name: chain_name(*direction, *number) });
            }
            Change::AddSelf(ip) => push_add(&mut ops, SELF.into(), element(self_key(*ip), None)),
            Change::DeleteSelf(ip) => push_delete(&mut ops, SELF.into(), self_key(*ip)),
            Change::AddBinding(direction, ip, chain) => {
                let verdict = Verdict::Jump(chain_name(*direction, *chain));
                push_add(
                    &mut ops,
                    verdict_map_name(*direction).into(),
                    element(octets(*ip), Some(Data::Verdict(verdict))),
                );
            }
            Change::DeleteBinding(direction, ip) => {
                push_delete(&mut ops, verdict_map_name(*direction).into(), octets(*ip))
            }
        }
    }

    ops
}

fn push_add(ops: &mut Vec<Op>, name: Cow<'static, str>, element: Element) {
    match ops.last_mut() {
        Some(Op::AddElements { set, elements }) if *set == name => elements.push(element),
        _ => ops.push(Op::AddElements { set: name, elements: vec![element] }),
    }
}

fn push_delete(ops: &mut Vec<Op>, name: Cow<'static, str>, key: Vec<u8>) {
    match ops.last_mut() {
        Some(Op::DeleteElements { set, keys }) if *set == name => keys.push(key),
        _ => ops.push(Op::DeleteElements { set: name, keys: vec![key] }),
    }
}

fn element(key: Vec<u8>, data: Option<Data>) -> Element {
    Element { key, data, expiry: None }
}

fn self_key(ip: IpAddr) -> Vec<u8> {
    [octets(ip), octets(ip)].concat()
}

/// Every part of a concatenated key takes a multiple of four bytes.
fn member_key(member: &SetMember) -> Vec<u8> {
    let mut key = octets(member.ip);
    if let Some((protocol, port)) = member.port {
        let [high, low] = port.to_be_bytes();
        key.extend([protocol_number(protocol), 0, 0, 0, high, low, 0, 0]);
    }
    key
}

fn new_set(lookup: &Lookup, number: u32, members: &[SetMember], family: IpFamily) -> [Op; 2] {
    let address = DataType::address(family);
    let members = || members.iter().map(|member| element(member_key(member), None)).collect();
    let (key, kind, elements) = match lookup {
        Lookup::Pods(_) => (vec![address], SetKind::Set, members()),
        Lookup::Endpoints(_) => (vec![address, DataType::InetProto, DataType::InetService], SetKind::Set, members()),
        Lookup::Blocks(ranges) => {
            (vec![address], SetKind::Intervals, interval_elements(ranges, usize::from(family.bits()) / 8))
        }
        Lookup::Ports(ranges) => (vec![DataType::InetService], SetKind::Intervals, interval_elements(ranges, 2)),
    };

    let name = set_name(lookup, number);
    [Op::AddSet(Set { name: name.clone().into(), key, kind }), Op::AddElements { set: name.into(), elements }]
}

/// Encodes ranges as interval elements: each start, and the first value after each end. As nft does, a gap before the
/// first range gets an end marker at 0.
pub fn interval_elements(ranges: &[Range], bytes: usize) -> Vec<Element> {
    let all = if bytes >= 16 { u128::MAX } else { (1 << (8 * bytes)) - 1 };
    let number = |number: u128| number.to_be_bytes()[16 - bytes..].to_vec();

    let mut markers = Vec::new();
    if ranges.first().is_some_and(|(first, _)| *first > 0) {
        markers.push(element(number(0), Some(Data::IntervalEnd)));
    }
    for (first, last) in ranges {
        markers.push(element(number(*first), None));
        if *last < all {
            markers.push(element(number(last + 1), Some(Data::IntervalEnd)));
        }
    }

    markers
}

fn new_chain(chain: &Chain, number: u32, sets: &[u32], family: IpFamily) -> Vec<Op> {
    let name = chain_name(chain.direction, number);
    let mut sets = sets.iter().copied();
    let mut rules: Vec<Rule> =
        chain.allows.iter().map(|rule_match| encode_rule(rule_match, chain.direction, &mut sets, family)).collect();
    rules.push(vec![Expr::Counter, Expr::Verdict(Verdict::Drop)]);
    let mut ops = vec![Op::AddChain { name: name.clone(), base: None }];
    ops.extend(rules.into_iter().map(|exprs| Op::AddRule { chain: name.clone(), exprs }));
    ops
}

fn encode_rule(
    rule_match: &AllowMatch,
    direction: Direction,
    sets: &mut impl Iterator<Item = u32>,
    family: IpFamily,
) -> Rule {
    let mut rule = Rule::new();
    let mut in_set = |lookup: &Lookup| {
        let set = set_name(lookup, sets.next().unwrap_or_default());
        Expr::InSet { set, sreg: reg(0) }
    };

    if let Some(lookup) = &rule_match.peer {
        rule.push(match direction {
            Direction::Ingress => load_source(family, 0),
            Direction::Egress => load_destination(family, 0),
        });
        rule.push(in_set(lookup));
    }

    if let Some(protocol) = rule_match.protocol {
        rule.push(Expr::Meta { dreg: reg(0), key: MetaKey::L4Proto });
        rule.push(Expr::Cmp { sreg: reg(0), equal: true, data: vec![protocol_number(protocol)] });
    }

    match &rule_match.port {
        Some(lookup @ Lookup::Endpoints(_)) => {
            rule.extend(load_frontend(family));
            rule.push(in_set(lookup));
        }
        Some(lookup) => {
            rule.push(Expr::Payload { dreg: reg(0), header: Header::Transport, offset: 2, len: 2 });
            rule.push(in_set(lookup));
        }
        None => {}
    }

    rule.push(Expr::Verdict(Verdict::Return));
    rule
}
