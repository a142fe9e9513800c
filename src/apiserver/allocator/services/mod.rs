//! Allocation of a Service's cluster IPs, node ports and load balancer IPs.

mod cluster_ips;
mod families;
mod load_balancer_ips;
mod node_ports;
mod service_cidrs;

use crate::config::ApiConfig;
use crate::write::{Effects, Target};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, copy, remove, set};
use raftsman_registry::kind::RequestTime;
use raftsman_state::{Key, View};
use serde_json::Value;

/// Whether the Service's type has a cluster IP.
fn needs_cluster_ip(service: &Value) -> bool {
    matches!(service.text("spec.type"), "" | "ClusterIP" | "NodePort" | "LoadBalancer")
}

/// Whether the Service's type allows explicit node ports.
fn may_have_node_ports(service: &Value) -> bool {
    matches!(service.text("spec.type"), "NodePort" | "LoadBalancer")
}

/// Whether node ports are allocated automatically for the Service.
fn allocates_node_ports(service: &Value) -> bool {
    match service.text("spec.type") {
        "NodePort" => true,
        "LoadBalancer" => service.at("spec.allocateLoadBalancerNodePorts").as_bool().unwrap_or(true),
        _ => false,
    }
}

/// Preserves server-allocated values that an update omits, and drops those that the new type does not use.
pub(super) fn carry_over(old: &Value, service: &mut Value) {
    if needs_cluster_ip(old) && needs_cluster_ip(service) {
        carry_over_cluster_ips(old, service);
    }
    if needs_cluster_ip(old) && !needs_cluster_ip(service) && service.at("spec.clusterIP") == old.at("spec.clusterIP") {
        for field in ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy", "internalTrafficPolicy"] {
            remove(service, &format!("spec.{field}"));
        }
    }
    node_ports::carry_over(old, service);
}

/// Reconciles `clusterIP` and `clusterIPs`, of which a client may have omitted or changed only one.
fn carry_over_cluster_ips(old: &Value, service: &mut Value) {
    const CLUSTER_IP: &str = "spec.clusterIP";
    const CLUSTER_IPS: &str = "spec.clusterIPs";
    let (old_ip, new_ip) = (old.text(CLUSTER_IP), service.text(CLUSTER_IP).to_owned());
    let listed = service.list(CLUSTER_IPS);
    if new_ip.is_empty() && (listed.is_empty() || service.at(CLUSTER_IPS) == old.at(CLUSTER_IPS))
        || new_ip == old_ip && listed.is_empty()
    {
        copy(service, old, CLUSTER_IP);
        copy(service, old, CLUSTER_IPS);
    } else if !new_ip.is_empty() && new_ip != old_ip && service.at(CLUSTER_IPS) == old.at(CLUSTER_IPS) {
        set(service, CLUSTER_IPS, vec![Value::from(new_ip)]);
    }
}

/// Allocates or validates the Service's IPs and node ports, and returns the effects that reserve new ones.
///
/// # Errors
///
/// A requested value is taken or out of range, or a range is exhausted.
pub(super) fn allocate(
    view: &View,
    config: &ApiConfig,
    target: &Target,
    old: Option<&Value>,
    service: &mut Value,
    moment: &RequestTime,
) -> Result<Effects, Cause> {
    let mut reserved = Effects::default();
    if needs_cluster_ip(service) && !old.is_some_and(|old| families::is_unchanged(old, service)) {
        if !target.kind.validate(service).is_empty() {
            // Let validation report its errors, rather than follow-up errors from allocation.
            return Ok(Effects::default());
        }
        families::init_ip_families(&config.service_cidr, old, service)?;
        reserved.extend(cluster_ips::allocate(view, config, target, old, service, moment)?);
    }
    reserved.extend(node_ports::allocate(view, config, target, old, service)?.into());
    reserved.extend(load_balancer_ips::allocate(view, config, target, old, service)?.into());
    Ok(reserved)
}

/// The keys of all of a Service's reservations.
pub(super) fn reserved_keys(view: &View, target: &Target, service: &Value) -> Vec<Key> {
    let mut keys = cluster_ips::reserved_keys(service);
    keys.extend(node_ports::reserved_keys(service));
    keys.extend(load_balancer_ips::reserved_keys(view, target, service));
    keys
}

/// The order in which a range's offsets are tried: from a random one onward, and last the first `low`, which upstream
/// also leaves for static assignment (KEP-3070, KEP-3668).
fn probe_order(size: u64, low: u64, random: u64) -> impl Iterator<Item = u64> {
    let upper = size.saturating_sub(low);
    let start = random.checked_rem(upper).unwrap_or_default();
    (0..upper).map(move |step| low + (start + step) % upper).chain(0..low.min(size))
}

#[cfg(test)]
mod tests {
    use super::{carry_over_cluster_ips, probe_order};
    use serde_json::json;

    #[test]
    fn cluster_ip_fields_carry_over_together() {
        let old = json!({ "spec": { "clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7", "fd00::7"] } });
        for spec in [json!({}), json!({ "clusterIP": "10.96.0.7" }), json!({ "clusterIPs": ["10.96.0.7", "fd00::7"] })]
        {
            let mut new = json!({ "spec": spec });
            carry_over_cluster_ips(&old, &mut new);
            assert_eq!(new, old, "{spec}");
        }
        let mut new = old.clone();
        new["spec"]["clusterIP"] = "10.96.0.8".into();
        carry_over_cluster_ips(&old, &mut new);
        assert_eq!(new["spec"]["clusterIPs"], json!(["10.96.0.8"]));
    }

    #[test]
    fn every_offset_is_tried_once_and_the_low_ones_last() {
        assert_eq!(probe_order(6, 2, 5).collect::<Vec<_>>(), [3, 4, 5, 2, 0, 1]);
        assert_eq!(probe_order(2, 2, u64::MAX).collect::<Vec<_>>(), [0, 1]);
        assert_eq!(probe_order(1, 2, 9).collect::<Vec<_>>(), [0]);
        assert_eq!(probe_order(0, 0, 9).count(), 0);
    }
}
