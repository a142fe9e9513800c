//! Allocation of a Service's cluster IPs, node ports and load balancer IPs.

mod cluster_ips;
mod families;
mod load_balancer_ips;
mod node_ports;
mod service_cidrs;

use crate::config::ApiConfig;
use crate::write::{Effects, Target};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::RequestTime;
use raftsman_resources::kinds::Service;
use raftsman_state::{Key, View};
use serde_json::Value;

/// Whether the Service's type has a cluster IP.
fn needs_cluster_ip(service: &Value) -> bool {
    service.text("spec.type") != "ExternalName"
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

/// Allocates or validates the Service's IPs and node ports, and returns the effects that reserve new ones. As in
/// upstream's `pkg/registry/core/service/storage/alloc.go`, these errors precede those of validation.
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
) -> Result<Effects, Vec<Cause>> {
    let mut reserved = Effects::default();

    if needs_cluster_ip(service) && !old.is_some_and(|old| families::is_unchanged(old, service)) {
        let causes = Service::validate_ip_fields(service);
        if !causes.is_empty() {
            return Err(causes);
        }

        families::init_ip_families(&config.service_cidr, old, service)?;
        reserved
            .extend(cluster_ips::allocate(view, config, target, old, service, moment).map_err(|cause| vec![cause])?);
    }

    reserved.extend(node_ports::allocate(view, config, target, old, service).map_err(|cause| vec![cause])?.into());
    reserved
        .extend(load_balancer_ips::allocate(view, config, target, old, service).map_err(|cause| vec![cause])?.into());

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
    use super::probe_order;

    #[test]
    fn every_offset_is_tried_once_and_the_low_ones_last() {
        assert_eq!(probe_order(6, 2, 5).collect::<Vec<_>>(), [3, 4, 5, 2, 0, 1]);
        assert_eq!(probe_order(2, 2, u64::MAX).collect::<Vec<_>>(), [0, 1]);
        assert_eq!(probe_order(1, 2, 9).collect::<Vec<_>>(), [0]);
        assert_eq!(probe_order(0, 0, 9).count(), 0);
    }
}
