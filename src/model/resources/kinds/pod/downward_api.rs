//! Validation of references to a pod's own fields and resources, in environment variables and in files.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use crate::kinds::check::text;
use k8s_openapi::api::core::v1::{ObjectFieldSelector, ResourceFieldSelector};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;

const ENV_FIELDS: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];
const FILE_FIELDS: &[&str] =
    &["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];

const RESOURCES: &[&str] = &[
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];
const CPU_DIVISORS: &[&str] = &["1m", "1"];
const BYTE_DIVISORS: &[&str] = &["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];

pub fn validate_env_field(selector: &ObjectFieldSelector, path: &str) -> Vec<Cause> {
    validate_field(selector, path, ENV_FIELDS)
}

pub fn validate_file_field(selector: &ObjectFieldSelector, path: &str) -> Vec<Cause> {
    validate_field(selector, path, FILE_FIELDS)
}

fn validate_field(selector: &ObjectFieldSelector, path: &str, supported: &[&str]) -> Vec<Cause> {
    let at = format!("{path}.fieldPath");
    let field_path = match selector.field_path.as_str() {
        "" => return vec![Cause::required(at, "")],
        // The former name of the field.
        "spec.host" => "spec.nodeName",
        field_path => field_path,
    };

    let key = match field_path.strip_suffix("']").and_then(|rest| rest.split_once("['")) {
        Some(("metadata.labels", key)) => Some(key.to_owned()),
        Some(("metadata.annotations", key)) => Some(key.to_lowercase()),
        _ if supported.contains(&field_path) => None,
        _ => return vec![Cause::not_supported(at, field_path, supported)],
    };

    let version = text(&selector.api_version);
    if !matches!(version, "" | "v1") {
        let detail = format!("error converting fieldPath: unsupported pod version: {version}");
        return vec![Cause::invalid(at, field_path, detail)];
    }
    key.iter().flat_map(|key| invalid_each(path, key, format::qualified_name(key))).collect()
}

pub fn validate_env_resource(selector: &ResourceFieldSelector, path: &str) -> Vec<Cause> {
    validate_resource_name(selector, path).into_iter().chain(validate_divisor(selector, path)).collect()
}

/// A file belongs to no container, so it must name one.
pub fn validate_file_resource(selector: &ResourceFieldSelector, path: &str) -> Vec<Cause> {
    if !text(&selector.container_name).is_empty() {
        return validate_env_resource(selector, path);
    }

    let mut causes = vec![Cause::required(format!("{path}.containerName"), "")];
    causes.extend(validate_divisor(selector, path));
    causes
}

fn is_supported(resource: &str) -> bool {
    RESOURCES.contains(&resource)
        || resource.starts_with("limits.hugepages-")
        || resource.starts_with("requests.hugepages-")
}

fn validate_resource_name(selector: &ResourceFieldSelector, path: &str) -> Option<Cause> {
    match selector.resource.as_str() {
        "" => Some(Cause::required(format!("{path}.resource"), "")),
        resource if is_supported(resource) => None,
        resource => Some(Cause::not_supported(format!("{path}.resource"), resource, RESOURCES)),
    }
}

fn validate_divisor(selector: &ResourceFieldSelector, path: &str) -> Option<Cause> {
    let resource = selector.resource.as_str();
    let (divisors, description) = match resource.split_once('.') {
        _ if !is_supported(resource) => return None,
        Some((_, "cpu")) => (CPU_DIVISORS, "cpu"),
        Some((_, "memory")) => (BYTE_DIVISORS, "memory"),
        Some((_, "ephemeral-storage")) => (BYTE_DIVISORS, "local ephemeral storage"),
        _ => (BYTE_DIVISORS, "hugepages"),
    };

    let divisor = selector.divisor.as_ref()?.0.as_str();
    if matches!(divisor, "" | "0") || divisors.contains(&divisor) {
        return None;
    }

    let listed = divisors.join(if divisors.len() == 2 { " and " } else { ", " });
    let detail = format!("only divisor's values {listed} are supported with the {description} resource");
    Some(Cause::invalid(format!("{path}.divisor"), resource, detail))
}
