//! Validation of resource requests and limits.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::os;
use crate::kinds::resource_list::{self, ResourceList, allows_overcommit, is_extended, is_native, parse_quantity};
use k8s_openapi::api::core::v1::{PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use raftsman_api::pod::{Resources, container_totals};
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::status::Cause;
use serde_json::json;

const HUGE_PAGES_PREFIX: &str = "hugepages-";

type NameValidator = fn(&str, &str) -> Vec<Cause>;

pub(super) fn is_huge_pages(resource: &str) -> bool {
    resource.starts_with(HUGE_PAGES_PREFIX)
}

pub(super) fn is_cpu_or_memory(resource: &str) -> bool {
    matches!(resource, "cpu" | "memory")
}

/// Validates the name of a container resource.
pub fn name(resource: &str, path: &str) -> Vec<Cause> {
    let mut causes = resource_list::validate_name(resource, path);

    let is_standard = is_cpu_or_memory(resource) || is_huge_pages(resource) || resource == "ephemeral-storage";
    if !resource.contains('/') && !is_standard {
        causes.push(Cause::invalid(path, resource, "must be a standard resource for containers"));
    } else if !is_native(resource) && !is_extended(resource) {
        causes.push(Cause::invalid(path, resource, "doesn't follow extended resource name standard"));
    }
    causes
}

fn pod_level_name(resource: &str, path: &str) -> Vec<Cause> {
    let causes = resource_list::validate_name(resource, path);
    if causes.is_empty() && !is_cpu_or_memory(resource) && !is_huge_pages(resource) {
        return vec![Cause::not_supported(path, resource, &["cpu", HUGE_PAGES_PREFIX, "memory"])];
    }
    causes
}

/// Validates the resources of a container, other than its claims.
pub fn validate(resources: &ResourceRequirements, path: &str) -> Vec<Cause> {
    validate_requirements(resources, name, path)
}

pub fn validate_overhead(spec: &PodSpec, path: &str) -> Vec<Cause> {
    let overhead = ResourceRequirements { limits: spec.overhead.clone(), ..ResourceRequirements::default() };
    validate(&overhead, &format!("{path}.overhead"))
}

fn validate_requirements(resources: &ResourceRequirements, validate_name: NameValidator, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (field, list) in [("limits", &resources.limits), ("requests", &resources.requests)] {
        for (resource, amount) in list.iter().flatten() {
            let at = format!("{path}.{field}[{resource}]");
            causes.extend(validate_name(resource, &at));
            causes.extend(validate_amount(resource, amount, &at));
        }
    }

    for (resource, request) in resources.requests.iter().flatten() {
        let limit = resources.limits.as_ref().and_then(|limits| limits.get(resource));
        causes.extend(compare_with_limit(resource, request, limit, path));
    }

    let names = || resources.limits.iter().chain(&resources.requests).flat_map(ResourceList::keys);
    if names().any(|name| is_huge_pages(name)) && !names().any(|name| is_cpu_or_memory(name)) {
        causes.push(Cause::forbidden(path, "HugePages require cpu or memory"));
    }
    causes
}

fn validate_amount(resource: &str, text: &ApiQuantity, path: &str) -> Option<Cause> {
    let amount = parse_quantity(text);
    let invalid = |detail: &str| Cause::invalid(path, text.0.as_str(), detail);

    if amount.is_negative() {
        return Some(invalid("must be greater than or equal to 0"));
    }
    if !allows_overcommit(resource) && amount.milli_value() % 1000 != 0 {
        return Some(invalid("must be an integer"));
    }

    let page_size: Quantity = resource.strip_prefix(HUGE_PAGES_PREFIX)?.parse().unwrap_or_default();
    let is_whole_pages =
        page_size.value() > 0 && page_size.milli_value() % 1000 == 0 && amount.value() % page_size.value() == 0;
    (!is_whole_pages).then(|| invalid("must be an integer multiple of the page size"))
}

fn compare_with_limit(resource: &str, request: &ApiQuantity, limit: Option<&ApiQuantity>, path: &str) -> Option<Cause> {
    let Some(limit) = limit else {
        let detail = "Limit must be set for non overcommitable resources";
        return (!allows_overcommit(resource)).then(|| Cause::required(format!("{path}.limits"), detail));
    };

    let order = parse_quantity(request).cmp(&parse_quantity(limit));
    let relation = if !allows_overcommit(resource) && order.is_ne() {
        "equal to"
    } else if order.is_gt() {
        "less than or equal to"
    } else {
        return None;
    };

    let detail = format!("must be {relation} {resource} limit of {}", limit.0);
    Some(Cause::invalid(format!("{path}.requests"), request.0.as_str(), detail))
}

/// Validates pod-level `resources` and that the containers' resources fit within them (KEP-2837).
pub fn validate_pod(spec: &PodSpec, path: &str) -> Vec<Cause> {
    let Some(resources) = &spec.resources else { return Vec::new() };
    let at = format!("{path}.resources");
    if os::is_windows(spec) {
        return vec![Cause::forbidden(at, "may not be set for a windows pod")];
    }

    let mut causes = validate_requirements(resources, pod_level_name, &at);
    if resources.claims.is_some() {
        causes.push(Cause::forbidden(format!("{at}.claims"), "claims cannot be set for Resources at pod-level"));
    }
    causes.extend(validate_totals(spec, resources, &at));
    causes.extend(validate_container_limits(spec, resources, &at));
    causes
}

fn validate_totals(spec: &PodSpec, resources: &ResourceRequirements, path: &str) -> Vec<Cause> {
    let spec = json!(spec);
    let mut causes = exceeded_amounts(&container_totals(&spec, "requests"), &resources.requests, "requests", path);

    // Other limits may be overcommitted.
    let mut huge_page_limits = container_totals(&spec, "limits");
    huge_page_limits.retain(|resource, _| is_huge_pages(resource));
    causes.extend(exceeded_amounts(&huge_page_limits, &resources.limits, "limits", path));
    causes
}

fn exceeded_amounts(totals: &Resources, pod_level: &Option<ResourceList>, field: &str, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (resource, amount) in pod_level.iter().flatten() {
        if let Some(total) = totals.get(resource).filter(|total| **total > parse_quantity(amount)) {
            let detail = format!("must be greater than or equal to aggregate container {field} of {total}");
            causes.push(Cause::invalid(format!("{path}.{field}[{resource}]"), amount.0.as_str(), detail));
        }
    }
    causes
}

fn validate_container_limits(spec: &PodSpec, resources: &ResourceRequirements, path: &str) -> Vec<Cause> {
    let Some(pod_limits) = &resources.limits else { return Vec::new() };

    let mut causes = Vec::new();
    for (index, container) in spec.containers.iter().enumerate() {
        for (resource, limit) in container.resources.iter().flat_map(|resources| resources.limits.iter().flatten()) {
            let Some(pod_limit) = pod_limits.get(resource) else { continue };

            if parse_quantity(limit) > parse_quantity(pod_limit) {
                // The path is upstream's, and names no field of the API.
                let at = format!("{path}.containers[{index}][{resource}].limits");
                let detail = format!("must be less than or equal to pod limits of {}", pod_limit.0);
                causes.push(Cause::invalid(at, limit.0.as_str(), detail));
            }
        }
    }
    causes
}
