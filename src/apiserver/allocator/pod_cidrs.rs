//! Reservation of Nodes' pod CIDRs (`spec.podCIDR`, `spec.podCIDRs`).

use super::internal_reservation;
use crate::write::Target;
use ipnet::IpNet;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set};
use raftsman_state::{Compare, Key, Op, Resource, View};
use serde_json::{Value, json};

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

/// An update that omits the CIDR keeps it, as upstream does: a node that registers again does not know it.
pub(super) fn carry_over(old: &Value, node: &mut Value) {
    if node.text("spec.podCIDR").is_empty() && node.list("spec.podCIDRs").is_empty() {
        for field in ["spec.podCIDR", "spec.podCIDRs"] {
            raftsman_apimachinery::value::copy(node, old, field);
        }
    }
}

/// Checks the Node's CIDRs for overlap with other nodes', and returns reservations for the new ones.
pub(super) fn allocate(
    view: &View,
    target: &Target,
    old: Option<&Value>,
    node: &mut Value,
) -> Result<Vec<(Compare, Op)>, Cause> {
    sync_cidr_fields(node)?;
    let before = old.map(ranges).unwrap_or_default();
    let new: Vec<IpNet> = ranges(node).into_iter().filter(|range| !before.contains(range)).collect();
    if new.is_empty() {
        return Ok(Vec::new());
    }
    let reserved = reserved_ranges(view);
    for range in &new {
        let other = reserved.iter().find(|(existing, node)| overlap(existing, range) && *node != target.name);
        if let Some((existing, holder)) = other {
            let message = format!("overlaps {existing} of node {holder}: choose another range, or omit it");
            return Err(Cause::invalid("spec.podCIDR", range.to_string(), message));
        }
    }
    let reserve =
        |range: &IpNet| internal_reservation(key(range), &json!({ "node": target.name, "range": range.to_string() }));
    Ok(new.iter().map(reserve).collect())
}

/// `podCIDR` must be the first of `podCIDRs`; either field defaults from the other.
fn sync_cidr_fields(node: &mut Value) -> Result<(), Cause> {
    let first = node.text("spec.podCIDR").to_owned();
    let listed = node.list("spec.podCIDRs").first().and_then(Value::as_str).unwrap_or("").to_owned();
    match (first.as_str(), listed.as_str()) {
        ("", "") => Ok(()),
        (_, "") => {
            set(node, "spec.podCIDRs", vec![Value::from(first)]);
            Ok(())
        }
        ("", _) => {
            set(node, "spec.podCIDR", listed);
            Ok(())
        }
        (first, listed) if first == listed => Ok(()),
        (first, listed) => {
            Err(Cause::invalid("spec.podCIDR", first, format!("must be the first of spec.podCIDRs, which is {listed}")))
        }
    }
}

/// Every reserved range and its node.
fn reserved_ranges(view: &View) -> Vec<(IpNet, String)> {
    view.list(&Resource::from(RESOURCE), None)
        .filter_map(|object| {
            let holder: Value = serde_json::from_slice(&object.json()).ok()?;
            Some((holder.text("range").parse().ok()?, holder.text("node").to_owned()))
        })
        .collect()
}

fn overlap(a: &IpNet, b: &IpNet) -> bool {
    a.contains(&b.network()) || b.contains(&a.network())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_cidr_fields_default_from_each_other_and_must_agree() {
        let mut one = json!({ "spec": { "podCIDR": "10.0.1.0/24" } });
        sync_cidr_fields(&mut one).unwrap();
        assert_eq!(one["spec"]["podCIDRs"], json!(["10.0.1.0/24"]));
        let mut other = json!({ "spec": { "podCIDRs": ["10.0.1.0/24", "fd00::/64"] } });
        sync_cidr_fields(&mut other).unwrap();
        assert_eq!(other["spec"]["podCIDR"], "10.0.1.0/24");
        assert_eq!(reserved_keys(&other).len(), 2);
        other["spec"]["podCIDR"] = "10.0.2.0/24".into();
        assert!(sync_cidr_fields(&mut other).unwrap_err().message.contains("first of spec.podCIDRs"));
    }

    #[test]
    fn a_replacement_without_a_range_keeps_it() {
        let old = json!({ "spec": { "podCIDR": "10.0.1.0/24", "podCIDRs": ["10.0.1.0/24"] } });
        let mut new = json!({ "spec": {} });
        carry_over(&old, &mut new);
        assert_eq!(new, old);
    }
}
