//! Resource lists (`ResourceList`): validation of resource names and quantities.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use raftsman_apimachinery::format;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::at_mut;
use serde_json::Value;
use std::collections::BTreeMap;

pub type ResourceList = BTreeMap<String, ApiQuantity>;

/// Resources that are counted in whole numbers.
const INTEGER_RESOURCES: &[&str] = &[
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];

const QUANTITY_RESOURCES: &[&str] = &[
    "cpu",
    "ephemeral-storage",
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
    "requests.storage",
];

/// Malformed quantities parse as zero.
pub fn parse_quantity(text: &ApiQuantity) -> Quantity {
    text.0.parse().unwrap_or_default()
}

/// Whether this is a standard resource name for quotas.
pub fn is_quota_name(name: &str) -> bool {
    let is_hugepages = name.starts_with("hugepages-") || name.starts_with("requests.hugepages-");
    is_hugepages || INTEGER_RESOURCES.contains(&name) || QUANTITY_RESOURCES.contains(&name)
}

/// Whether the resource is in Kubernetes' own namespace.
pub fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Whether this is an extended resource, such as a device.
pub fn is_extended(name: &str) -> bool {
    !is_native(name) && !name.starts_with("requests.") && format::qualified_name(&format!("requests.{name}")).is_empty()
}

/// Whether the limit may exceed the request.
pub fn allows_overcommit(name: &str) -> bool {
    is_native(name) && !name.starts_with("hugepages-")
}

pub fn validate_name(name: &str, path: &str) -> Vec<Cause> {
    let errors = format::qualified_name(name);
    if !errors.is_empty() {
        return errors.into_iter().map(|message| Cause::invalid(path, name, message)).collect();
    }
    if !name.contains('/') && name != "storage" && !is_quota_name(name) {
        return vec![Cause::invalid(path, name, "must be a standard resource type or fully qualified")];
    }
    Vec::new()
}

pub fn validate_quota(resources: &Option<ResourceList>, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (resource, text) in resources.iter().flatten() {
        let at = format!("{path}[{resource}]");
        causes.extend(validate_name(resource, &at));
        if !resource.contains('/') && !is_quota_name(resource) {
            causes.push(Cause::invalid(&at, resource.as_str(), "must be a standard resource for quota"));
        }
        causes.extend(validate_nonnegative(resource, text, path));
        causes.extend(validate_integer(resource, text, path));
    }
    causes
}

/// Rejects negative amounts, and fractions of resources that are counted in whole numbers.
pub fn validate_amounts(resources: &Option<ResourceList>, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (resource, amount) in resources.iter().flatten() {
        causes.extend(validate_nonnegative(resource, amount, path));
        causes.extend(validate_integer(resource, amount, path));
    }
    causes
}

/// Rejects a negative amount. `path` is that of the list.
pub fn validate_nonnegative(resource: &str, amount: &ApiQuantity, path: &str) -> Option<Cause> {
    let detail = "must be greater than or equal to 0";
    parse_quantity(amount)
        .is_negative()
        .then(|| Cause::invalid(format!("{path}[{resource}]"), amount.0.as_str(), detail))
}

/// Rejects a fraction of a resource that is counted in whole numbers. `path` is that of the list.
pub fn validate_integer(resource: &str, amount: &ApiQuantity, path: &str) -> Option<Cause> {
    let must_be_integer = INTEGER_RESOURCES.contains(&resource) || is_extended(resource);
    (must_be_integer && parse_quantity(amount).milli_value() % 1000 != 0)
        .then(|| Cause::invalid(format!("{path}[{resource}]"), amount.0.as_str(), "must be an integer"))
}

/// Rounds the quantities at `path` up to milli-units, the smallest unit of accounting.
pub fn round_up_to_millis(object: &mut Value, path: &str) {
    let resources = at_mut(object, path).and_then(Value::as_object_mut);
    for value in resources.into_iter().flat_map(serde_json::Map::values_mut) {
        let exact: Quantity = value.as_str().and_then(|text| text.parse().ok()).unwrap_or_default();
        let rounded = Quantity::from_millis(exact.milli_value());
        if !exact.is_negative() && rounded > exact {
            *value = rounded.to_string().into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn amounts_are_rounded_up_to_thousandths() {
        let mut object = json!({ "a": { "x": "1n", "y": "1500m", "z": "9223372036854775807", "w": "-1n" } });
        round_up_to_millis(&mut object, "a");
        assert_eq!(object["a"], json!({ "x": "1m", "y": "1500m", "z": "9223372036854775807", "w": "-1n" }));
    }

    #[test]
    fn classifies_and_validates_resource_names() {
        assert!(allows_overcommit("cpu") && !allows_overcommit("hugepages-2Mi") && !allows_overcommit("x.io/gpu"));
        assert!(validate_name("storage", "").is_empty() && validate_name("x.io/gpu", "").is_empty());
        assert_eq!(
            validate_name("gpu", "")[0].message.split(": ").last(),
            Some("must be a standard resource type or fully qualified")
        );
    }
}
