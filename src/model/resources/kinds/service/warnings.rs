//! Warnings for Service fields that are valid but deprecated or without effect.
//!
//! Mirrors Kubernetes' `pkg/api/service/warnings.go`.

use super::validate::{TOPOLOGY_HINTS_ANNOTATION, TOPOLOGY_MODE_ANNOTATION};
use crate::kinds::ip_warnings;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::Value;

/// Returns upstream's warnings for a Service.
pub fn warnings(object: &Value) -> Vec<String> {
    let spec = object.at("spec");
    let mut warnings = Vec::new();
    if meta::annotation(object, TOPOLOGY_HINTS_ANNOTATION).is_some() {
        warnings.push(format!(
            "annotation {TOPOLOGY_HINTS_ANNOTATION} is deprecated, please use {TOPOLOGY_MODE_ANNOTATION} instead"
        ));
    }

    let is_headless = spec.text("clusterIP") == "None";
    if is_headless {
        for (field, is_set) in [
            ("loadBalancerIP", spec.has("loadBalancerIP")),
            ("externalIPs", !spec.list("externalIPs").is_empty()),
            ("SessionAffinity", spec.text("sessionAffinity") == "ClientIP"),
        ] {
            if is_set {
                warnings.push(format!("spec.{field} is ignored for headless services"));
            }
        }
    }
    match spec.text("type") {
        "ExternalName" if !spec.list("externalIPs").is_empty() => {
            warnings.push(r#"spec.externalIPs is ignored when spec.type is "ExternalName""#.to_owned());
        }
        "ExternalName" => {}
        _ if spec.has("externalName") => {
            warnings.push(r#"spec.externalName is ignored when spec.type is not "ExternalName""#.to_owned());
        }
        _ => {}
    }

    if !spec.list("externalIPs").is_empty() && !is_headless && spec.text("type") != "ExternalName" {
        warnings.push("spec.externalIPs is deprecated and may no longer be implemented in some clusters".to_owned());
    }
    if spec.text("trafficDistribution") == "PreferClose" {
        warnings.push(r#"spec.trafficDistribution: "PreferClose" is deprecated; use "PreferSameZone""#.to_owned());
    }

    warnings.extend(ip_warnings::for_ip(spec.text("loadBalancerIP"), "spec.loadBalancerIP"));
    for field in ["clusterIPs", "externalIPs"] {
        for (index, address) in spec.list(field).iter().filter_map(Value::as_str).enumerate() {
            warnings.extend(ip_warnings::for_ip(address, &format!("spec.{field}[{index}]")));
        }
    }
    for (index, range) in spec.list("loadBalancerSourceRanges").iter().filter_map(Value::as_str).enumerate() {
        warnings.extend(ip_warnings::cidr(range, &format!("spec.loadBalancerSourceRanges[{index}]")));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn warns_about_ignored_fields() {
        let warnings_for = |spec: Value| warnings(&json!({ "spec": spec }));

        assert_eq!(
            warnings_for(json!({ "type": "NodePort", "clusterIP": "10.96.0.9", "sessionAffinity": "ClientIP" })),
            [""; 0]
        );

        assert_eq!(
            warnings_for(
                json!({ "type": "ClusterIP", "clusterIP": "None", "sessionAffinity": "ClientIP", "externalName": "x" })
            ),
            [
                "spec.SessionAffinity is ignored for headless services",
                r#"spec.externalName is ignored when spec.type is not "ExternalName""#,
            ]
        );
    }
}
