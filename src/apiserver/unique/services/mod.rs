//! What only one Service may have: its addresses and its node ports.

mod addresses;
mod balanced;
mod families;
mod ports;
mod ranges;

use crate::config::ApiConfig;
use crate::write::{Effects, Target};
use raftsman_api::kind::Moment;
use raftsman_api::status::Cause;
use raftsman_api::value::{At, copy, remove, set};
use raftsman_state::{Key, View};
use serde_json::Value;

/// The kind of Service has an address of its own.
fn has_address(service: &Value) -> bool {
    matches!(service.text("spec.type"), "" | "ClusterIP" | "NodePort" | "LoadBalancer")
}

/// The kind of Service may have ports on the nodes that were asked for.
fn may_have_node_ports(service: &Value) -> bool {
    matches!(service.text("spec.type"), "NodePort" | "LoadBalancer")
}

/// The kind of Service is given ports on the nodes.
fn has_node_ports(service: &Value) -> bool {
    match service.text("spec.type") {
        "NodePort" => true,
        "LoadBalancer" => service.at("spec.allocateLoadBalancerNodePorts").as_bool().unwrap_or(true),
        _ => false,
    }
}

/// What a replacement leaves out and the server had chosen stays; what the new type has no use for goes.
pub(super) fn carry_over(old: &Value, service: &mut Value) {
    if has_address(old) && has_address(service) {
        carry_addresses(old, service);
    }
    if has_address(old) && !has_address(service) && service.at("spec.clusterIP") == old.at("spec.clusterIP") {
        for field in ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy", "internalTrafficPolicy"] {
            remove(service, &format!("spec.{field}"));
        }
    }
    ports::carry_over(old, service);
}

/// The two forms of the addresses, of which a client may have left out or changed one.
fn carry_addresses(old: &Value, service: &mut Value) {
    const ONE: &str = "spec.clusterIP";
    const ALL: &str = "spec.clusterIPs";
    let (was, now) = (old.text(ONE), service.text(ONE).to_owned());
    let listed = service.list(ALL);
    if now.is_empty() && (listed.is_empty() || service.at(ALL) == old.at(ALL)) || now == was && listed.is_empty() {
        copy(service, old, ONE);
        copy(service, old, ALL);
    } else if !now.is_empty() && now != was && service.at(ALL) == old.at(ALL) {
        set(service, ALL, vec![Value::from(now)]);
    }
}

/// Chooses (or checks) the Service's addresses and node ports, and says how new ones are reserved.
///
/// # Errors
/// What was asked for is taken or out of range, or a range is used up.
pub(super) fn allocate(
    view: &View,
    config: &ApiConfig,
    target: &Target,
    old: Option<&Value>,
    service: &mut Value,
    moment: &Moment,
) -> Result<Effects, Cause> {
    let mut reserved = Effects::default();
    if has_address(service) && !old.is_some_and(|old| families::is_settled(old, service)) {
        if !target.kind.validate(service).is_empty() {
            // It is refused for that, not for what would follow from it.
            return Ok(Effects::default());
        }
        families::settle(&config.service_cidr, old, service)?;
        reserved.extend(addresses::allocate(view, config, target, old, service, moment)?);
    }
    reserved.extend(ports::allocate(view, config, target, old, service)?.into());
    reserved.extend(balanced::allocate(view, config, target, old, service)?.into());
    Ok(reserved)
}

/// The keys of everything that a Service holds.
pub(super) fn held(view: &View, target: &Target, service: &Value) -> Vec<Key> {
    let mut held = addresses::held(service);
    held.extend(ports::held(service));
    held.extend(balanced::held(view, target, service));
    held
}

/// In what order the places of a range are tried: from a random one on, the `low` first ones, which upstream leaves to
/// explicit choices too, last (KEP-3070, KEP-3668).
fn attempts(size: u64, low: u64, random: u64) -> impl Iterator<Item = u64> {
    let upper = size.saturating_sub(low);
    let start = random.checked_rem(upper).unwrap_or_default();
    (0..upper).map(move |step| low + (start + step) % upper).chain(0..low.min(size))
}

#[cfg(test)]
mod tests {
    use super::{attempts, carry_addresses};
    use serde_json::json;

    #[test]
    fn either_form_of_the_addresses_stands_for_both() {
        let old = json!({ "spec": { "clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7", "fd00::7"] } });
        for spec in [json!({}), json!({ "clusterIP": "10.96.0.7" }), json!({ "clusterIPs": ["10.96.0.7", "fd00::7"] })]
        {
            let mut new = json!({ "spec": spec });
            carry_addresses(&old, &mut new);
            assert_eq!(new, old, "{spec}");
        }
        let mut new = old.clone();
        new["spec"]["clusterIP"] = "10.96.0.8".into();
        carry_addresses(&old, &mut new);
        assert_eq!(new["spec"]["clusterIPs"], json!(["10.96.0.8"]));
    }

    #[test]
    fn every_place_is_tried_once_and_the_low_ones_last() {
        assert_eq!(attempts(6, 2, 5).collect::<Vec<_>>(), [3, 4, 5, 2, 0, 1]);
        assert_eq!(attempts(2, 2, u64::MAX).collect::<Vec<_>>(), [0, 1]);
        assert_eq!(attempts(1, 2, 9).collect::<Vec<_>>(), [0]);
        assert_eq!(attempts(0, 0, 9).count(), 0);
    }
}
