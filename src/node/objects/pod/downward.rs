//! The downward API: a pod's own fields and resources as text.
//!
//! Mirrors Kubernetes' `pkg/fieldpath/fieldpath.go`.

use super::resources;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceFieldSelector};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::quote::quote;
use raftsman_config::PerFamily;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// A `fieldRef` or `resourceFieldRef` selects nothing that the downward API provides.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DownwardError {
    #[error("unsupported fieldPath: {path}")]
    UnsupportedField { path: String },
    #[error("resourceFieldRef: container {name:?} not found")]
    UnknownContainer { name: String },
    #[error("resourceFieldRef: divisor {divisor:?} is not a valid quantity")]
    InvalidDivisor { divisor: String },
    #[error("resourceFieldRef: resource {resource:?} is not supported")]
    UnsupportedResource { resource: String },
}

/// Node and runtime values that the downward API exposes but the Pod object does not contain.
#[derive(Debug, Clone, PartialEq)]
pub struct DownwardInfo {
    /// The node's addresses.
    pub host_ips: PerFamily<IpAddr>,
    /// The pod's addresses, the preferred one first.
    pub pod_ips: Vec<IpAddr>,
    /// The machine's memory in bytes.
    pub memory: u64,
    /// The node's `status.allocatable`, which stands in for a limit that is not set.
    pub allocatable: BTreeMap<String, ApiQuantity>,
}

/// The value of a `fieldRef`.
///
/// # Errors
/// An unsupported field path.
pub fn field(pod: &Pod, path: &str, info: &DownwardInfo) -> Result<String, DownwardError> {
    let metadata = &pod.metadata;
    let spec = pod.spec.as_ref();

    if let Some((map, key)) = subscript(path) {
        let map = match map {
            "metadata.labels" => metadata.labels.as_ref(),
            "metadata.annotations" => metadata.annotations.as_ref(),
            _ => return Err(unsupported(path)),
        };
        return Ok(map.and_then(|map| map.get(key)).cloned().unwrap_or_default());
    }

    Ok(match path {
        "metadata.name" => metadata.name.clone().unwrap_or_default(),
        "metadata.namespace" => metadata.namespace.clone().unwrap_or_default(),
        "metadata.uid" => metadata.uid.clone().unwrap_or_default(),
        "metadata.labels" => format_map(metadata.labels.as_ref()),
        "metadata.annotations" => format_map(metadata.annotations.as_ref()),
        "spec.nodeName" | "spec.host" => spec.and_then(|spec| spec.node_name.clone()).unwrap_or_default(),
        "spec.serviceAccountName" => spec.and_then(|spec| spec.service_account_name.clone()).unwrap_or_default(),
        "status.hostIP" => info.host_ips.first.to_string(),
        "status.hostIPs" => info.host_ips.to_string(),
        "status.podIP" => info.pod_ips.first().map(IpAddr::to_string).unwrap_or_default(),
        "status.podIPs" => info.pod_ips.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(","),
        _ => return Err(unsupported(path)),
    })
}

fn unsupported(path: &str) -> DownwardError {
    DownwardError::UnsupportedField { path: path.to_owned() }
}

fn subscript(path: &str) -> Option<(&str, &str)> {
    let (map, key) = path.split_once('[')?;
    let key = key.strip_suffix(']')?;
    Some((map, key.trim_matches(|c| c == '\'' || c == '"')))
}

/// Formats sorted `key="value"` lines, as in downward API files.
fn format_map(map: Option<&BTreeMap<String, String>>) -> String {
    let lines = map.into_iter().flatten().map(|(key, value)| format!("{key}={}", quote(value)));
    lines.collect::<Vec<_>>().join("\n")
}

/// The value of a `resourceFieldRef`, rounded up to its divisor.
///
/// # Errors
/// An unknown container or resource, a malformed divisor.
pub fn resource_field(
    pod: &Pod,
    default_container: Option<&Container>,
    selector: &ResourceFieldSelector,
    info: &DownwardInfo,
) -> Result<String, DownwardError> {
    let spec = pod.spec.as_ref();
    let init = spec.and_then(|spec| spec.init_containers.as_deref()).unwrap_or_default();
    let main = spec.map(|spec| spec.containers.as_slice()).unwrap_or_default();
    let container = match &selector.container_name {
        Some(name) if !name.is_empty() => init.iter().chain(main).find(|container| container.name == *name),
        _ => default_container,
    };
    let container = container.ok_or_else(|| {
        let name = selector.container_name.as_deref().unwrap_or_default();
        DownwardError::UnknownContainer { name: name.to_owned() }
    })?;

    let divisor: Quantity = match &selector.divisor {
        Some(divisor) if divisor.0 != "0" && !divisor.0.is_empty() => {
            divisor.0.parse().map_err(|_| DownwardError::InvalidDivisor { divisor: divisor.0.clone() })?
        }
        _ => Quantity::from_units(1),
    };

    let amounts = resources::container_amounts(pod, container);
    let declared = |kind: &str, name: &str| -> Option<i64> {
        let resources = container.resources.as_ref()?;
        let list = if kind == "limits" { resources.limits.as_ref() } else { resources.requests.as_ref() };
        list?.get(name)?.0.parse().ok().map(Quantity::value)
    };
    let allocatable = |name: &str| -> Quantity {
        info.allocatable.get(name).and_then(|amount| amount.0.parse().ok()).unwrap_or_default()
    };

    let bytes = match selector.resource.as_str() {
        "limits.cpu" => {
            return Ok(cpu(amounts.cpu_limit.unwrap_or(allocatable("cpu").milli_value()), divisor));
        }
        "requests.cpu" => return Ok(cpu(amounts.cpu_request.unwrap_or(0), divisor)),
        "limits.memory" => amounts.memory_limit.unwrap_or(allocatable("memory").value()),
        "requests.memory" => amounts.memory_request.unwrap_or(0),
        "limits.ephemeral-storage" => {
            declared("limits", "ephemeral-storage").unwrap_or(allocatable("ephemeral-storage").value())
        }
        "requests.ephemeral-storage" => declared("requests", "ephemeral-storage").unwrap_or(0),
        other => match other.split_once('.') {
            Some((kind @ ("limits" | "requests"), name)) if name.starts_with("hugepages-") => {
                declared(kind, name).unwrap_or(0)
            }
            _ => return Err(DownwardError::UnsupportedResource { resource: other.to_owned() }),
        },
    };

    Ok(ceil(i128::from(bytes), i128::from(divisor.value().max(1))))
}

fn cpu(milli: i64, divisor: Quantity) -> String {
    ceil(i128::from(milli), i128::from(divisor.milli_value().max(1)))
}

fn ceil(amount: i128, divisor: i128) -> String {
    ((amount + divisor - 1) / divisor).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn value(pod: serde_json::Value, path: &str) -> String {
        let host_ips = IpAddr::from([10, 0, 0, 1]).into();
        let info = DownwardInfo { host_ips, pod_ips: Vec::new(), memory: 1, allocatable: BTreeMap::new() };

        field(&serde_json::from_value(pod).unwrap(), path, &info).unwrap()
    }

    #[test]
    fn annotations_are_quoted_as_in_go() {
        let pod = json!({"metadata": {"annotations": {"a": "e\u{301}\u{1b}"}}});
        assert_eq!(value(pod, "metadata.annotations"), "a=\"e\u{301}\\x1b\"");
    }

    #[test]
    fn spec_host_is_the_node_name() {
        assert_eq!(value(json!({"spec": {"nodeName": "n1", "containers": []}}), "spec.host"), "n1");
    }
}
