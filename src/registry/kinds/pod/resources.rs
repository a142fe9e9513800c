//! Validation of resource requests and limits.

use crate::kinds::resource_list::{self, allows_overcommit, parse_quantity};
use k8s_openapi::api::core::v1::{PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use raftsman_apimachinery::status::Cause;
use serde_json::json;

/// Resources allowed at pod level, besides huge pages.
const POD_LEVEL_RESOURCES: &[&str] = &["cpu", "memory"];

/// Validates the name of a container resource.
pub fn name(resource: &str, path: &str) -> Vec<Cause> {
    let mut causes = resource_list::validate_name(resource, path);
    if !resource.contains('/')
        && !matches!(resource, "cpu" | "memory" | "ephemeral-storage")
        && !resource.starts_with("hugepages-")
    {
        causes.push(Cause::invalid(path, resource, "must be a standard resource for containers"));
    }
    causes
}

fn validate_quantity(resource: &str, quantity: &ApiQuantity, path: &str) -> Vec<Cause> {
    let found = parse_quantity(quantity);
    let at = format!("{path}[{resource}]");
    if found.is_negative() {
        return vec![Cause::invalid(at, quantity.0.as_str(), "must be greater than or equal to 0")];
    }
    if !allows_overcommit(resource) && found.milli_value() % 1000 != 0 {
        return vec![Cause::invalid(at, quantity.0.as_str(), "must be an integer")];
    }
    Vec::new()
}

pub fn validate(resources: &ResourceRequirements, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (field, map) in [("limits", &resources.limits), ("requests", &resources.requests)] {
        let at = format!("{path}.{field}");
        for (resource, quantity) in map.iter().flatten() {
            causes.extend(name(resource, &format!("{at}[{resource}]")));
            causes.extend(validate_quantity(resource, quantity, &at));
        }
    }
    for (resource, request) in resources.requests.iter().flatten() {
        let limit = resources.limits.as_ref().and_then(|limits| limits.get(resource));
        let at = format!("{path}.requests");
        match limit {
            Some(limit) if !allows_overcommit(resource) && parse_quantity(request) != parse_quantity(limit) => {
                let detail = format!("must be equal to {resource} limit of {}", limit.0);
                causes.push(Cause::invalid(at, request.0.as_str(), detail));
            }
            Some(limit) if parse_quantity(request) > parse_quantity(limit) => {
                let detail = format!("must be less than or equal to {resource} limit of {}", limit.0);
                causes.push(Cause::invalid(at, request.0.as_str(), detail));
            }
            None if !allows_overcommit(resource) => {
                causes.push(Cause::required(
                    format!("{path}.limits"),
                    "Limit must be set for non overcommitable resources",
                ));
            }
            _ => {}
        }
    }
    let names = || resources.limits.iter().chain(&resources.requests).flat_map(|map| map.keys());
    if names().any(|name| name.starts_with("hugepages-"))
        && !names().any(|name| POD_LEVEL_RESOURCES.contains(&name.as_str()))
    {
        causes.push(Cause::forbidden(path, "HugePages require cpu or memory"));
    }
    causes
}

/// Validates pod-level `resources` and that the containers' resources fit within them (KEP-2837).
pub fn validate_pod(spec: &PodSpec, path: &str) -> Vec<Cause> {
    let Some(pod_level) = &spec.resources else {
        return Vec::new();
    };
    let at = format!("{path}.resources");
    let mut causes = validate(pod_level, &at);
    if pod_level.claims.as_ref().is_some_and(|claims| !claims.is_empty()) {
        causes.push(Cause::forbidden(format!("{at}.claims"), "claims cannot be set for Resources at pod-level"));
    }
    for (field, map) in [("limits", &pod_level.limits), ("requests", &pod_level.requests)] {
        let others = map.iter().flatten().map(|(resource, _)| resource.as_str());
        let others =
            others.filter(|resource| !POD_LEVEL_RESOURCES.contains(resource) && !resource.starts_with("hugepages-"));
        for resource in others.filter(|resource| name(resource, "").is_empty()) {
            let supported = ["cpu", "hugepages-", "memory"];
            causes.push(Cause::not_supported(format!("{at}.{field}[{resource}]"), resource, &supported));
        }
    }
    let totals = raftsman_api::pod::container_totals(&json!(spec), "requests");
    for (resource, request) in pod_level.requests.iter().flatten() {
        if let Some(total) = totals.get(resource).filter(|total| **total > parse_quantity(request)) {
            let detail = format!("must be greater than or equal to aggregate container requests of {total}");
            causes.push(Cause::invalid(format!("{at}.requests[{resource}]"), request.0.as_str(), detail));
        }
    }
    for (index, container) in spec.containers.iter().enumerate() {
        let limits = container.resources.iter().flat_map(|resources| resources.limits.iter().flatten());
        for (resource, limit) in limits {
            let pod_limit = pod_level.limits.as_ref().and_then(|limits| limits.get(resource));
            if let Some(pod_limit) = pod_limit.filter(|pod_limit| parse_quantity(limit) > parse_quantity(pod_limit)) {
                let at = format!("{path}.containers[{index}].resources.limits[{resource}]");
                let detail = format!("must be less than or equal to pod limits of {}", pod_limit.0);
                causes.push(Cause::invalid(at, limit.0.as_str(), detail));
            }
        }
    }
    causes
}
