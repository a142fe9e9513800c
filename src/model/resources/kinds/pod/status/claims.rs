//! The ResourceClaims that were generated for a pod.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use crate::kinds::check::subdomain;
use k8s_openapi::api::core::v1::{Container, PodExtendedResourceClaimStatus, PodSpec, PodStatus};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use std::collections::{HashMap, HashSet};

pub(super) fn validate(status: &PodStatus, spec: &PodSpec) -> Vec<Cause> {
    let declared: HashSet<&String> = spec.resource_claims.iter().flatten().map(|claim| &claim.name).collect();

    let mut causes = Vec::new();
    let mut seen = HashSet::new();

    for (index, claim) in status.resource_claim_statuses.iter().flatten().enumerate() {
        let at = format!("status.resourceClaimStatuses[{index}]");
        if !declared.contains(&claim.name) {
            let detail = "must match the name of an entry in `spec.resourceClaims`";
            causes.push(Cause::invalid(format!("{at}.name"), claim.name.as_str(), detail));
        }
        if !seen.insert(&claim.name) {
            causes.push(Cause::duplicate(format!("{at}.name"), claim.name.as_str()));
        }
        if let Some(name) = &claim.resource_claim_name {
            causes.extend(subdomain(&format!("{at}.resourceClaimName"), name));
        }
    }

    if let Some(extended) = &status.extended_resource_claim_status {
        causes.extend(validate_extended(extended, spec, "status.extendedResourceClaimStatus"));
    }
    causes
}

fn validate_extended(status: &PodExtendedResourceClaimStatus, spec: &PodSpec, path: &str) -> Vec<Cause> {
    let mut causes = subdomain(&format!("{path}.resourceClaimName"), &status.resource_claim_name);
    if status.request_mappings.is_empty() {
        causes.push(Cause::required(format!("{path}.requestMappings"), "at least one request mapping is required"));
    }

    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let containers: HashMap<&str, &Container> =
        containers.map(|container| (container.name.as_str(), container)).collect();
    let mut seen = HashSet::new();

    for (index, mapping) in status.request_mappings.iter().enumerate() {
        let at = format!("{path}.requestMappings[{index}]");
        let container_name = mapping.container_name.as_str();
        let resource_name = mapping.resource_name.as_str();
        let request_name = mapping.request_name.as_str();

        match containers.get(container_name) {
            None => {
                let detail = "must match the name of a container or init container";
                causes.push(Cause::invalid(format!("{at}.containerName"), container_name, detail));
            }
            Some(container) if !super::containers::requests(container, resource_name) => {
                let detail = "must match one of the container's resource requests";
                causes.push(Cause::invalid(format!("{at}.resourceName"), resource_name, detail));
            }
            Some(_) => {}
        }

        // Upstream reports this field without the mapping.
        causes.extend(invalid_each(&format!("{path}.requestName"), request_name, format::dns_label(request_name)));

        let key = [("containerName", container_name), ("resourceName", resource_name), ("requestName", request_name)];
        if !seen.insert(key) {
            causes.extend(key.map(|(field, value)| Cause::duplicate(format!("{at}.{field}"), value)));
        }
    }
    causes
}
