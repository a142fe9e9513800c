//! Reservation of Nodes' pod CIDRs (`spec.podCIDR`, `spec.podCIDRs`).

use super::internal_reservation;
use crate::write::Target;
use ipnet::IpNet;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use raftsman_state::{Compare, Key, Object, Op, Resource, View};
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;

const RESOURCE: &str = "raftsman/podcidrs";

/// Keyed by network address: two ranges with the same first address overlap, whatever their sizes.
fn key(range: &IpNet) -> Key {
    Key::new(&Resource::from(RESOURCE), "", &range.network().to_string())
}

/// The Node's distinct CIDRs. Invalid ones are skipped and left to validation.
fn ranges(node: &Value) -> Vec<IpNet> {
    let all = std::iter::once(node.text("spec.podCIDR"))
        .chain(node.list("spec.podCIDRs").iter().filter_map(Value::as_str))
        .filter_map(|text| text.parse::<IpNet>().ok());
    let mut ranges: Vec<IpNet> = Vec::new();
    for range in all {
        let range = range.trunc();
        if !ranges.contains(&range) {
            ranges.push(range);
        }
    }
    ranges
}

pub(super) fn reserved_keys(node: &Value) -> Vec<Key> {
    ranges(node).iter().map(key).collect()
}

/// Checks the Node's CIDRs for overlap with other nodes', and returns reservations for the new ones.
pub(super) fn allocate(
    view: &View,
    target: &Target,
    old: Option<&Value>,
    node: &Value,
) -> Result<Vec<(Compare, Op)>, Cause> {
    let before = old.map(ranges).unwrap_or_default();
    let new: Vec<IpNet> = ranges(node).into_iter().filter(|range| !before.contains(range)).collect();
    if new.is_empty() {
        return Ok(Vec::new());
    }

    for range in &new {
        let mut reserved = candidates(view, range).into_iter().filter_map(|object| reservation(object));
        let other = reserved.find(|(existing, node)| overlap(existing, range) && *node != target.name);
        if let Some((existing, holder)) = other {
            let message = format!("overlaps {existing} of node {holder}: choose another range, or omit it");
            return Err(Cause::invalid("spec.podCIDR", range.to_string(), message));
        }
    }

    let reserve =
        |range: &IpNet| internal_reservation(key(range), &json!({ "node": target.name, "range": range.to_string() }));
    Ok(new.iter().map(reserve).collect())
}

/// A reserved range and its node.
fn reservation(object: &Object) -> Option<(IpNet, String)> {
    let holder: Value = serde_json::from_slice(&object.json()).ok()?;
    Some((holder.text("range").parse().ok()?, holder.text("node").to_owned()))
}

/// The reservations that may overlap `range`, found by their keys: those that start where a wider range would, and
/// those that start inside it.
fn candidates<'a>(view: &'a View, range: &IpNet) -> Vec<&'a Arc<Object>> {
    let resource = Resource::from(RESOURCE);
    let Some(table) = view.table(&resource) else { return Vec::new() };

    let mut starts: Vec<IpAddr> =
        std::iter::successors(Some(*range), IpNet::supernet).map(|wider| wider.network()).collect();
    starts.dedup();
    let mut reservations: Vec<&Arc<Object>> =
        starts.iter().filter_map(|start| table.get("", &start.to_string())).collect();

    for prefix in text_prefixes(range) {
        let after = Key::new(&resource, "", &prefix).object;
        let similar = table.list(None, Some(&after)).take_while(|object| object.key.name().starts_with(&prefix));
        reservations
            .extend(similar.filter(|object| object.key.name().parse::<IpAddr>().is_ok_and(|ip| range.contains(&ip))));
    }

    reservations
}

/// The text of every address in `range` but the first starts with one of these.
fn text_prefixes(range: &IpNet) -> Vec<String> {
    let mut prefixes = Vec::new();
    let mut fixed = String::new();
    let bits = usize::from(range.prefix_len());

    match range.network() {
        IpAddr::V4(address) => {
            for octet in address.octets().into_iter().take(bits / 8) {
                fixed = format!("{fixed}{octet}.");
            }
        }
        IpAddr::V6(address) => {
            for group in address.segments().into_iter().take(bits / 16) {
                if group == 0 {
                    // A run of zeros may be abbreviated.
                    prefixes.push(format!("{}::", fixed.trim_end_matches(':')));
                }
                fixed = format!("{fixed}{group:x}:");
            }
        }
    }

    prefixes.push(fixed);
    prefixes
}

fn overlap(a: &IpNet, b: &IpNet) -> bool {
    a.contains(&b.network()) || b.contains(&a.network())
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::{State, Txn};

    fn reserving(ranges: &[IpNet]) -> View {
        let put = |range: &IpNet| internal_reservation(key(range), &json!({ "range": range.to_string() })).1;
        let mut state = State::default();
        state.apply(1, &Txn { ops: ranges.iter().map(put).collect(), ..Txn::default() });
        state.view()
    }

    #[test]
    fn every_overlapping_reservation_is_a_candidate() {
        let ranges = [
            "0.0.0.0/0",
            "10.244.0.0/16",
            "10.244.2.0/23",
            "10.244.3.0/24",
            "10.244.3.64/26",
            "10.244.3.65/32",
            "10.244.30.0/24",
            "::/0",
            "::/64",
            "::ffff:10.0.0.0/120",
            "fd00::/48",
            "fd00::/64",
            "fd00::100/120",
            "fd00::101/128",
            "fd00:0:0:5::/64",
            "fd00:0:0:5:1::/80",
            "fd00:0:0:5:1:2:3:0/112",
            "fd00:0:1::/48",
            "fd00:0:1:2:3:4:5:600/120",
        ];
        let ranges = ranges.map(|range| range.parse::<IpNet>().unwrap());

        for reserved in ranges {
            let view = reserving(&[reserved]);
            for range in ranges.iter().filter(|range| overlap(range, &reserved)) {
                assert!(!candidates(&view, range).is_empty(), "{range} overlaps {reserved}");
            }
        }
    }

    #[test]
    fn allocation_reads_few_of_many_reservations() {
        for (cluster, prefix) in [("10.128.0.0/9", 24), ("fd00:10::/48", 64)] {
            let subnets: Vec<IpNet> = cluster.parse::<IpNet>().unwrap().subnets(prefix).unwrap().take(2000).collect();
            let (next, reserved) = subnets.split_last().unwrap();
            let count = candidates(&reserving(reserved), next).len();
            assert!(count <= 11, "{count} reservations are read for {next}");
        }
    }
}
