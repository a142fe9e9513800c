//! Encodes Service map changes as nf_tables operations.

use crate::interface::{Protocol, octets};
use crate::nft::{Data, Element, Op, Verdict};
use crate::rules::balance::balancer_ops;
use crate::rules::diff::Change;
use crate::rules::family_config::FamilyConfig;
use crate::rules::model::{AddressEntry, Frontend, Ruleset, Side, Slot, Target};
use crate::rules::{layout, source_ranges};
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// The IP protocol number.
pub fn protocol_number(protocol: Protocol) -> u8 {
    match protocol {
        Protocol::Tcp => 6,
        Protocol::Udp => 17,
        Protocol::Sctp => 132,
    }
}

/// Encodes one transaction, merging consecutive element changes of the same set.
pub fn transaction(changes: &[Change], config: &FamilyConfig) -> Vec<Op> {
    let mut ops = Vec::new();
    for change in changes {
        match change.clone() {
            Change::Chain(chain) => ops.extend(balancer_ops(&chain, config)),
            Change::AddSlot(slot, to) => push_add(&mut ops, maps(slot.frontend).endpoints, slot_element(slot, to)),
            Change::DeleteSlot(slot) => push_delete(&mut ops, maps(slot.frontend).endpoints, slot_key(slot)),
            Change::AddTarget(frontend, side, target) => {
                let (set, data) = target_element(frontend, side, target);
                push_add(&mut ops, set, element(frontend_key(frontend), data));
            }
            Change::DeleteTarget(frontend, side, target) => {
                push_delete(&mut ops, target_element(frontend, side, target).0, frontend_key(frontend));
            }
            Change::AddChoice(slot, to) => {
                let id = Some(Data::Value(pin_id(to).to_ne_bytes().to_vec()));
                push_add(&mut ops, maps(slot.frontend).choices, element(slot_key(slot), id));
            }
            Change::DeleteChoice(slot) => push_delete(&mut ops, maps(slot.frontend).choices, slot_key(slot)),
            Change::AddPin(frontend, to) => {
                push_add(
                    &mut ops,
                    maps(frontend).pins,
                    element(pin_key(frontend, to), Some(Data::Value(endpoint_bytes(to)))),
                );
            }
            Change::DeletePin(frontend, to) => push_delete(&mut ops, maps(frontend).pins, pin_key(frontend, to)),
            Change::GuardChain(frontend, sources) => ops.extend(source_ranges::chain_ops(frontend, &sources)),
            Change::AddGuard(frontend, sources) => {
                let verdict = Data::Verdict(Verdict::Jump(source_ranges::chain_name(frontend, &sources)));
                push_add(&mut ops, layout::SOURCE_RANGES, element(frontend_key(frontend), Some(verdict)));
            }
            Change::DeleteGuard(frontend, sources) => {
                push_delete(&mut ops, layout::SOURCE_RANGES, frontend_key(frontend));
                ops.push(Op::DeleteChain { name: source_ranges::chain_name(frontend, &sources) });
            }
            Change::AddMember(member) => {
                let (set, key) = member_element(member);
                push_add(&mut ops, set, element(key, None));
            }
            Change::DeleteMember(member) => {
                let (set, key) = member_element(member);
                push_delete(&mut ops, set, key);
            }
        }
    }

    ops
}

/// Replaces the whole table in one transaction. `affinity_entries` holds the session affinity elements to carry over,
/// by map.
pub fn rebuild(
    all: &Ruleset,
    config: &FamilyConfig,
    pod_prefix: &str,
    affinity_entries: Vec<(&'static str, Vec<Element>)>,
) -> Vec<Op> {
    // Adding first lets the deletion succeed when there is no table.
    let mut ops = vec![Op::AddTable, Op::DeleteTable];
    ops.extend(layout::base_ops(config, pod_prefix));
    for step in crate::rules::diff::diff(&Ruleset::default(), all, &BTreeSet::new()) {
        ops.extend(transaction(&step, config));
    }

    ops.extend(affinity_entries.into_iter().map(|(set, elements)| Op::AddElements { set: set.into(), elements }));
    ops
}

fn push_add(ops: &mut Vec<Op>, name: &'static str, element: Element) {
    match ops.last_mut() {
        Some(Op::AddElements { set, elements }) if *set == name => elements.push(element),
        _ => ops.push(Op::AddElements { set: name.into(), elements: vec![element] }),
    }
}

fn push_delete(ops: &mut Vec<Op>, name: &'static str, key: Vec<u8>) {
    match ops.last_mut() {
        Some(Op::DeleteElements { set, keys }) if *set == name => keys.push(key),
        _ => ops.push(Op::DeleteElements { set: name.into(), keys: vec![key] }),
    }
}

fn element(key: Vec<u8>, data: Option<Data>) -> Element {
    Element { key, data, expiry: None }
}

fn target_element(frontend: Frontend, side: Side, target: Target) -> (&'static str, Option<Data>) {
    let by_address = frontend.address.is_some();
    let verdict = match target {
        Target::Balance(balancer) => Verdict::Goto(balancer.chain_name()),
        Target::Drop => Verdict::Drop,
        Target::Reject if side == Side::Outside => Verdict::Return,
        Target::Reject => {
            return (if by_address { layout::NO_ENDPOINTS } else { layout::NODE_PORTS_NO_ENDPOINTS }, None);
        }
    };

    let map = match (by_address, side) {
        (true, Side::Inside) => layout::SERVICES,
        (true, Side::Outside) => layout::SERVICES_OUTSIDE,
        (false, Side::Inside) => layout::NODE_PORTS,
        (false, Side::Outside) => layout::NODE_PORTS_OUTSIDE,
    };
    (map, Some(Data::Verdict(verdict)))
}

/// Every part of a concatenated key takes a multiple of four bytes.
fn port_key(frontend: Frontend) -> [u8; 8] {
    let [high, low] = frontend.port.to_be_bytes();
    [protocol_number(frontend.protocol), 0, 0, 0, high, low, 0, 0]
}

fn frontend_key(frontend: Frontend) -> Vec<u8> {
    let mut key = frontend.address.map(octets).unwrap_or_default();
    key.extend(port_key(frontend));
    key
}

fn maps(frontend: Frontend) -> layout::Maps {
    if frontend.address.is_some() { layout::BY_ADDRESS } else { layout::BY_PORT }
}

fn slot_key(slot: Slot) -> Vec<u8> {
    let mut key = frontend_key(slot.frontend);
    key.extend(slot.index.to_ne_bytes());
    key
}

pub fn endpoint_bytes(to: SocketAddr) -> Vec<u8> {
    let mut bytes = octets(to.ip());
    bytes.extend(to.port().to_be_bytes());
    bytes.extend([0, 0]);
    bytes
}

fn slot_element(slot: Slot, to: SocketAddr) -> Element {
    element(slot_key(slot), Some(Data::Value(endpoint_bytes(to))))
}

/// The endpoint ID stored in affinity entries, stable across restarts. If two endpoints of a frontend collide, the
/// clients of both stick to one of them.
fn pin_id(to: SocketAddr) -> u32 {
    let bytes = octets(to.ip()).into_iter().chain(to.port().to_be_bytes());
    bytes.fold(0x811c_9dc5, |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

fn pin_key(frontend: Frontend, to: SocketAddr) -> Vec<u8> {
    slot_key(Slot { frontend, index: pin_id(to) })
}

fn member_element(member: AddressEntry) -> (&'static str, Vec<u8>) {
    match member {
        AddressEntry::Hairpin(ip) => (layout::HAIRPIN, [octets(ip), octets(ip)].concat()),
        AddressEntry::Served(ip) => (layout::SERVICE_ONLY_IPS, octets(ip)),
    }
}
