//! Describer for Services, including their endpoints.

use crate::describe::page::{Page, items, value_text};
use serde_json::Value;

pub(super) fn describe(page: &mut Page, service: &Value, slices: &Value) {
    let spec = &service["spec"];
    page.map("Selector", &spec["selector"]);
    page.field("Type", value_text(&spec["type"]));
    page.field("IP", value_text(&spec["clusterIP"]));
    if items(&spec["clusterIPs"]).count() > 1 {
        page.field("IPs", items(&spec["clusterIPs"]).map(value_text).collect::<Vec<_>>().join(", "));
    }
    page.optional_field("IP Family Policy", &spec["ipFamilyPolicy"]);

    let ingress = items(&service["status"]["loadBalancer"]["ingress"]);
    let ingress: Vec<String> = ingress.map(|item| value_text(&item["ip"]) + &value_text(&item["hostname"])).collect();
    if spec["type"] == "LoadBalancer" {
        page.field(
            "LoadBalancer Ingress",
            if ingress.is_empty() { "<pending>".to_owned() } else { ingress.join(", ") },
        );
        page.optional_field("Source Ranges", &spec["loadBalancerSourceRanges"]);
    }

    page.optional_field("External IPs", &spec["externalIPs"]);
    page.optional_field("External Name", &spec["externalName"]);

    for port in items(&spec["ports"]) {
        let name = port["name"].as_str().unwrap_or("<unset>");
        let protocol = port["protocol"].as_str().unwrap_or("TCP");
        page.field("Port", format!("{name}  {}/{protocol}", port["port"]));
        page.field("TargetPort", format!("{}/{protocol}", value_text(&port["targetPort"])));
        if port["nodePort"].as_u64().is_some_and(|number| number > 0) {
            page.field("NodePort", format!("{name}  {}/{protocol}", port["nodePort"]));
        }
        page.field("Endpoints", endpoints(slices, &port["name"]).join(","));
    }

    page.optional_field("Session Affinity", &spec["sessionAffinity"]);
    page.optional_field("External Traffic Policy", &spec["externalTrafficPolicy"]);
    page.optional_field("Internal Traffic Policy", &spec["internalTrafficPolicy"]);
    page.optional_field("Traffic Distribution", &spec["trafficDistribution"]);
}

/// `ip:port` of every ready endpoint for the port with this name.
fn endpoints(slices: &Value, name: &Value) -> Vec<String> {
    let mut all = Vec::new();
    for slice in items(&slices["items"]) {
        let has_name = |port: &&Value| port["name"].as_str().unwrap_or_default() == name.as_str().unwrap_or_default();
        for port in items(&slice["ports"]).filter(has_name) {
            // Absent means ready (discovery/v1 EndpointConditions).
            for endpoint in items(&slice["endpoints"]).filter(|endpoint| endpoint["conditions"]["ready"] != false) {
                all.extend(items(&endpoint["addresses"]).map(|ip| format!("{}:{}", value_text(ip), port["port"])));
            }
        }
    }
    all
}
