//! Service defaulting, and the carry-over of allocated IPs and ports across updates.

use raftsman_apimachinery::value::{At, list_mut, remove, set, set_default};
use serde_json::{Value, json};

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
            let number = port.at("port").clone();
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

/// Fills in `clusterIP` from `clusterIPs`, or the reverse, if only one is set.
pub fn normalize_cluster_ips(object: &mut Value) {
    if is_external_name(object) {
        return;
    }
    let primary = object.text("spec.clusterIP").to_owned();
    let listed = object.list("spec.clusterIPs").first().and_then(Value::as_str).unwrap_or("").to_owned();
    match (primary.as_str(), listed.as_str()) {
        ("", "") => {}
        ("", listed) => set(object, "spec.clusterIP", listed),
        (primary, "") => set(object, "spec.clusterIPs", json!([primary])),
        _ => {}
    }
}

/// Keeps the allocated cluster IPs and node ports if an update omits them.
pub fn keep_allocated(object: &mut Value, old: &Value) {
    if is_external_name(object) || is_external_name(old) {
        return;
    }
    if object.text("spec.clusterIP").is_empty() && object.list("spec.clusterIPs").is_empty() {
        for path in ["spec.clusterIP", "spec.clusterIPs"] {
            if old.has(path) {
                set(object, path, old.at(path).clone());
            }
        }
    }
    if !has_node_ports(object) || !has_node_ports(old) {
        return;
    }
    let in_use: Vec<i64> = object.list("spec.ports").iter().filter_map(|port| port.int("nodePort")).collect();
    for port in list_mut(object, "spec.ports") {
        if port.has("nodePort") {
            continue;
        }
        let same = |old_port: &&Value| {
            old_port.at("port") == port.at("port") && old_port.at("protocol") == port.at("protocol")
        };
        let old_port = old.list("spec.ports").iter().find(same).and_then(|old_port| old_port.int("nodePort"));
        if let Some(number) = old_port.filter(|number| !in_use.contains(number)) {
            set(port, "nodePort", number);
        }
    }
}

/// Drops the fields that the old type needed and the new type forbids, unless the client changed them.
pub fn drop_type_dependent_fields(object: &mut Value, old: &Value) {
    if is_external_name(object) && !is_external_name(old) {
        for path in ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy", "internalTrafficPolicy"] {
            let path = format!("spec.{path}");
            if object.at(&path) == old.at(&path) {
                remove(object, &path);
            }
        }
    }
    if is_externally_accessible(old)
        && !is_externally_accessible(object)
        && object.at("spec.externalTrafficPolicy") == old.at("spec.externalTrafficPolicy")
    {
        remove(object, "spec.externalTrafficPolicy");
    }
    if has_node_ports(old) && !has_node_ports(object) {
        for port in list_mut(object, "spec.ports") {
            let number = port.at("nodePort").clone();
            if old.list("spec.ports").iter().any(|old_port| *old_port.at("nodePort") == number) {
                remove(port, "nodePort");
            }
        }
    }
    if old.text("spec.type") == "LoadBalancer" && object.text("spec.type") != "LoadBalancer" {
        remove(object, "spec.allocateLoadBalancerNodePorts");
        remove(object, "spec.loadBalancerClass");
    }
    if object.text("spec.type") != "LoadBalancer" && object.has("status.loadBalancer.ingress") {
        set(object, "status.loadBalancer", json!({}));
    }
    if needs_health_check(old)
        && !needs_health_check(object)
        && object.at("spec.healthCheckNodePort") == old.at("spec.healthCheckNodePort")
    {
        remove(object, "spec.healthCheckNodePort");
    }
}
