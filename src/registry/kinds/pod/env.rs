//! Validation of environment variables.

use super::spec::text;
use crate::kinds::check::subdomain;
use crate::kinds::volume::validate_no_backsteps;
use k8s_openapi::api::core::v1::{
    Container, EnvVar, EnvVarSource, FileKeySelector, ObjectFieldSelector, PodSpec, ResourceFieldSelector,
};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;

const FIELDS: &[&str] = &[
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

pub fn validate(container: &Container, path: &str, spec: &PodSpec) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (index, variable) in container.env.iter().flatten().enumerate() {
        let at = format!("{path}.env[{index}]");
        if variable.name.is_empty() {
            causes.push(Cause::required(format!("{at}.name"), ""));
        } else {
            causes.extend(invalid_each(&format!("{at}.name"), &variable.name, format::env_name(&variable.name)));
        }
        causes.extend(validate_value_from(variable, &format!("{at}.valueFrom")));
        if let Some(file) = variable.value_from.as_ref().and_then(|source| source.file_key_ref.as_ref()) {
            causes.extend(validate_file_key_ref(file, &format!("{at}.valueFrom.fileKeyRef"), spec));
        }
    }
    for (index, source) in container.env_from.iter().flatten().enumerate() {
        let at = format!("{path}.envFrom[{index}]");
        let prefix = text(&source.prefix);
        if !prefix.is_empty() {
            causes.extend(invalid_each(&format!("{at}.prefix"), prefix, format::env_name(prefix)));
        }
        match (&source.config_map_ref, &source.secret_ref) {
            (None, None) => {
                causes.push(Cause::invalid(&at, "", "must specify one of: `configMapRef` or `secretRef`"));
            }
            (Some(_), Some(_)) => {
                causes.push(Cause::invalid(&at, "", "may not have more than one field specified at a time"));
            }
            (Some(found), None) => causes.extend(subdomain(&format!("{at}.configMapRef.name"), &found.name)),
            (None, Some(found)) => causes.extend(subdomain(&format!("{at}.secretRef.name"), &found.name)),
        }
    }
    causes
}

fn validate_value_from(variable: &EnvVar, path: &str) -> Vec<Cause> {
    let Some(source) = &variable.value_from else {
        return Vec::new();
    };
    let mut causes = validate_sources(source, path);
    let is_set = [
        source.field_ref.is_some(),
        source.resource_field_ref.is_some(),
        source.config_map_key_ref.is_some(),
        source.secret_key_ref.is_some(),
        source.file_key_ref.is_some(),
    ];
    let count = is_set.iter().filter(|is_set| **is_set).count();
    if count == 0 {
        let detail =
            "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`";
        causes.push(Cause::invalid(path, "", detail));
    } else if !text(&variable.value).is_empty() {
        causes.push(Cause::invalid(path, "", "may not be specified when `value` is not empty"));
    } else if count > 1 {
        causes.push(Cause::invalid(path, "", "may not have more than one field specified at a time"));
    }
    causes
}

fn validate_file_key_ref(file: &FileKeySelector, path: &str, spec: &PodSpec) -> Vec<Cause> {
    let (key, volume, file_path) = (format!("{path}.key"), format!("{path}.volumeName"), format!("{path}.path"));
    let mut causes = Vec::new();
    if file.key.is_empty() {
        causes.push(Cause::required(key, ""));
    } else {
        causes.extend(invalid_each(&key, &file.key, format::env_name(&file.key)));
    }
    let name = file.volume_name.as_str();
    match spec.volumes.iter().flatten().find(|volume| volume.name == name) {
        _ if name.is_empty() => causes.push(Cause::required(volume, "")),
        None => causes.push(Cause::not_found(volume, name)),
        Some(found) if found.empty_dir.is_none() => {
            causes.push(Cause::invalid(volume, name, "referenced volume must be of type emptyDir"));
        }
        Some(_) => {}
    }
    if file.path.is_empty() {
        causes.push(Cause::required(file_path, ""));
    } else {
        causes.extend(validate_no_backsteps(&file.path, &file_path));
    }
    causes
}

/// Validates a downward API field reference. `supported` lists the fields allowed in this context.
pub fn validate_field_ref(field: &ObjectFieldSelector, path: &str, supported: &[&str]) -> Vec<Cause> {
    let at = format!("{path}.fieldPath");
    let subscript = ["metadata.labels['", "metadata.annotations['"]
        .iter()
        .any(|start| field.field_path.strip_prefix(start).is_some_and(|rest| rest.ends_with("']")));
    if field.field_path.is_empty() {
        vec![Cause::required(at, "")]
    } else if !subscript && !supported.contains(&field.field_path.as_str()) {
        vec![Cause::not_supported(at, &field.field_path, supported)]
    } else {
        Vec::new()
    }
}

/// Validates a reference to a container's request or limit, and its `divisor`.
pub fn validate_resource_ref(field: &ResourceFieldSelector, path: &str) -> Vec<Cause> {
    let at = format!("{path}.resource");
    let resource = field.resource.as_str();
    let is_hugepages = ["limits.hugepages-", "requests.hugepages-"].iter().any(|start| resource.starts_with(start));
    if resource.is_empty() {
        return vec![Cause::required(at, "")];
    }
    if !is_hugepages && !RESOURCES.contains(&resource) {
        return vec![Cause::not_supported(at, resource, RESOURCES)];
    }
    let (units, resource_kind) = match resource.split_once('.') {
        Some((_, "cpu")) => (CPU_DIVISORS, "cpu"),
        Some((_, "memory")) => (BYTE_DIVISORS, "memory"),
        Some((_, "ephemeral-storage")) => (BYTE_DIVISORS, "local ephemeral storage"),
        _ => (BYTE_DIVISORS, "hugepages"),
    };
    let divisor = field.divisor.as_ref().map_or("0", |divisor| divisor.0.as_str());
    if matches!(divisor, "" | "0") || units.contains(&divisor) {
        return Vec::new();
    }
    let listed = if resource_kind == "cpu" { "1m and 1".to_owned() } else { units.join(", ") };
    let detail = format!("only divisor's values {listed} are supported with the {resource_kind} resource");
    vec![Cause::invalid(format!("{path}.divisor"), resource, detail)]
}

fn validate_sources(source: &EnvVarSource, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    causes.extend(
        source.field_ref.iter().flat_map(|found| validate_field_ref(found, &format!("{path}.fieldRef"), FIELDS)),
    );
    let resource = source.resource_field_ref.iter();
    causes.extend(resource.flat_map(|found| validate_resource_ref(found, &format!("{path}.resourceFieldRef"))));
    let config = source.config_map_key_ref.as_ref().map(|found| ("configMapKeyRef", &found.name, &found.key));
    let secret = source.secret_key_ref.as_ref().map(|found| ("secretKeyRef", &found.name, &found.key));
    for (field, name, key) in config.into_iter().chain(secret) {
        causes.extend(subdomain(&format!("{path}.{field}.name"), name));
        if key.is_empty() {
            causes.push(Cause::required(format!("{path}.{field}.key"), ""));
        } else {
            causes.extend(invalid_each(&format!("{path}.{field}.key"), key, format::config_key(key)));
        }
    }
    causes
}
