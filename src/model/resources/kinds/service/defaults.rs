//! Service defaulting, and the carry-over of allocated IPs and ports across updates.
//!
//! Mirrors these files of Kubernetes:
//! - `pkg/apis/core/v1/defaults.go`
//! - `pkg/registry/core/service/storage/storage.go`

use raftsman_apimachinery::value::{At, copy, list_mut, remove, set, set_default};
use serde_json::{Value, json};
use std::collections::BTreeSet;

fn is_external_name(object: &Value) -> bool {
    object.text("spec.type") == "ExternalName"
}

fn has_node_ports(object: &Value) -> bool {
    matches!(object.text("spec.type"), "NodePort" | "LoadBalancer")
}

/// Whether the Service is reachable from outside the cluster.
pub fn is_externally_accessible(object: &Value) -> bool {
    has_node_ports(object) || object.text("spec.type") == "ClusterIP" && !object.list("spec.externalIPs").is_empty()
}

/// Whether the load balancer probes each node for local endpoints.
fn needs_health_check(object: &Value) -> bool {
    object.text("spec.type") == "LoadBalancer" && object.text("spec.externalTrafficPolicy") == "Local"
}

pub fn default(object: &mut Value) {
    set_default(object, "spec", json!({}));
    if object.text("spec.type").is_empty() {
        set(object, "spec.type", "ClusterIP");
    }

    if object.text("spec.sessionAffinity").is_empty() {
        set(object, "spec.sessionAffinity", "None");
    }
    match object.text("spec.sessionAffinity") {
        "ClientIP" => set_default(object, "spec.sessionAffinityConfig.clientIP.timeoutSeconds", 10800),
        "None" => {
            remove(object, "spec.sessionAffinityConfig");
        }
        _ => {}
    }

    for port in list_mut(object, "spec.ports") {
        set_default(port, "protocol", "TCP");
        let target = port.at("targetPort");
        if target.is_null() || *target == json!(0) || *target == json!("") {
            let number = port.int("port").unwrap_or(0);
            set(port, "targetPort", number);
        }
        if port.int("nodePort") == Some(0) {
            remove(port, "nodePort");
        }
    }

    if is_externally_accessible(object) {
        set_default(object, "spec.externalTrafficPolicy", "Cluster");
    }

    if object.text("spec.type") == "LoadBalancer" {
        set_default(object, "spec.allocateLoadBalancerNodePorts", true);
        for ingress_point in
            list_mut(object, "status.loadBalancer.ingress").iter_mut().filter(|ingress_point| ingress_point.has("ip"))
        {
            set_default(ingress_point, "ipMode", "VIP");
        }
    }

    if !is_external_name(object) {
        set_default(object, "spec.internalTrafficPolicy", "Cluster");
    }
}

/// Fills in `clusterIPs` for a client that knows only `clusterIP`.
pub fn default_cluster_ips(object: &mut Value) {
    if object.has("spec.clusterIP") && object.list("spec.clusterIPs").is_empty() {
        let primary = object.at("spec.clusterIP").clone();
        set(object, "spec.clusterIPs", json!([primary]));
    }
}

/// The policy has no effect on an ExternalName Service, so upstream does not return it. An invalid one is left to
/// validation.
pub fn drop_internal_traffic_policy(object: &mut Value) {
    if is_external_name(object) && matches!(object.text("spec.internalTrafficPolicy"), "Cluster" | "Local") {
        remove(object, "spec.internalTrafficPolicy");
    }
}

/// Keeps the allocated cluster IPs and node ports that an update omits (upstream `patchAllocatedValues` in
/// `pkg/registry/core/service/storage/storage.go`).
pub fn keep_allocated(object: &mut Value, old: &Value) {
    if !is_external_name(object) && !is_external_name(old) {
        keep_if_omitted(object, old, "spec.clusterIP");
        keep_if_omitted(object, old, "spec.clusterIPs");
    }
    if allocates_node_ports(object) && allocates_node_ports(old) {
        keep_node_ports(object, old);
    }
    if needs_health_check(object) && needs_health_check(old) {
        keep_if_omitted(object, old, "spec.healthCheckNodePort");
    }
}

fn keep_if_omitted(object: &mut Value, old: &Value, path: &str) {
    if !object.has(path) {
        copy(object, old, path);
    }
}

fn allocates_node_ports(object: &Value) -> bool {
    match object.text("spec.type") {
        "LoadBalancer" => object.at("spec.allocateLoadBalancerNodePorts").as_bool().unwrap_or(true),
        service_type => service_type == "NodePort",
    }
}

fn node_ports(object: &Value) -> BTreeSet<i64> {
    object.list("spec.ports").iter().filter_map(|port| port.int("nodePort")).collect()
}

/// A port keeps the node port of the old port with its name, unless the update gives that to another port.
fn keep_node_ports(object: &mut Value, old: &Value) {
    let requested = node_ports(object);

    for port in list_mut(object, "spec.ports").iter_mut().filter(|port| !port.has("nodePort")) {
        let old_port = old.list("spec.ports").iter().find(|old_port| old_port.text("name") == port.text("name"));
        let old_number = old_port.and_then(|old_port| old_port.int("nodePort"));

        set(port, "nodePort", old_number.filter(|number| !requested.contains(number)));
    }
}

/// Makes `clusterIPs` follow an update by a client that knows only `clusterIP` (upstream `normalizeClusterIPs`).
pub fn follow_cluster_ip(object: &mut Value, old: &Value) {
    let primary = object.at("spec.clusterIP").clone();

    if primary == *old.at("spec.clusterIP") {
        keep_if_omitted(object, old, "spec.clusterIPs");
    } else if object.at("spec.clusterIPs") == old.at("spec.clusterIPs") {
        remove(object, "spec.clusterIPs");
        default_cluster_ips(object);
    }
}

/// Drops the fields that the old type needed and the new type forbids, unless the client changed them (upstream
/// `dropTypeDependentFields` in `pkg/registry/core/service/strategy.go`).
pub fn drop_type_dependent_fields(object: &mut Value, old: &Value) {
    if is_external_name(object) && !is_external_name(old) {
        drop_if_unchanged(object, old, &["spec.clusterIP", "spec.clusterIPs"]);
        drop_if_unchanged(object, old, &["spec.ipFamilies"]);
        drop_if_unchanged(object, old, &["spec.ipFamilyPolicy"]);
    }

    if has_node_ports(old) && !has_node_ports(object) && node_ports(object).is_subset(&node_ports(old)) {
        for port in list_mut(object, "spec.ports") {
            remove(port, "nodePort");
        }
    }
    if needs_health_check(old) && !needs_health_check(object) {
        drop_if_unchanged(object, old, &["spec.healthCheckNodePort"]);
    }
    if is_externally_accessible(old) && !is_externally_accessible(object) {
        drop_if_unchanged(object, old, &["spec.externalTrafficPolicy"]);
    }

    if object.text("spec.type") != "LoadBalancer" {
        drop_if_unchanged(object, old, &["spec.allocateLoadBalancerNodePorts"]);
        drop_if_unchanged(object, old, &["spec.loadBalancerClass"]);
        set(object, "status.loadBalancer", json!({}));
    }
}

/// Drops all of the fields if none of them has changed.
fn drop_if_unchanged(object: &mut Value, old: &Value, paths: &[&str]) {
    if paths.iter().all(|path| object.at(path) == old.at(path)) {
        for path in paths {
            remove(object, path);
        }
    }
}
