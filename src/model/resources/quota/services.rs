//! Quota usage of a Service.
//!
//! Mirrors Kubernetes' `pkg/quota/v1/evaluator/core/services.go`.

use raftsman_api::pod::Resources;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) fn covers(name: &str) -> bool {
    matches!(name, "services" | "services.loadbalancers" | "services.nodeports")
}

/// Node ports that are not allocated yet are counted too.
pub(super) fn usage(service: &Value) -> Resources {
    let ports = service.list("spec.ports");
    let kind = service.text("spec.type");
    let allocate = service.at("spec.allocateLoadBalancerNodePorts").as_bool();
    let node_ports = match kind {
        "NodePort" => ports.len(),
        "LoadBalancer" if allocate == Some(false) => {
            ports.iter().filter(|port| port.int("nodePort").is_some_and(|port| port != 0)).count()
        }
        "LoadBalancer" => ports.len(),
        _ => 0,
    };

    let units = |units: usize| Quantity::from_units(i64::try_from(units).unwrap_or(i64::MAX));
    [
        ("services", units(1)),
        ("services.loadbalancers", units(usize::from(kind == "LoadBalancer"))),
        ("services.nodeports", units(node_ports)),
    ]
    .map(|(name, amount)| (name.to_owned(), amount))
    .into()
}
