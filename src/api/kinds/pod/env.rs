//! What is wrong with environment variables.

use super::spec::text;
use crate::cause::invalid_each;
use crate::format;
use crate::kinds::check::subdomain;
use crate::kinds::volume::no_parent;
use crate::status::Cause;
use k8s_openapi::api::core::v1::{
    Container, EnvVar, EnvVarSource, FileKeySelector, ObjectFieldSelector, PodSpec, ResourceFieldSelector,
};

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
const CPUS: &[&str] = &["1m", "1"];
const BYTES: &[&str] = &["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];

pub fn validate(container: &Container, path: &str, spec: &PodSpec) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (index, variable) in container.env.iter().flatten().enumerate() {
        let at = format!("{path}.env[{index}]");
        if variable.name.is_empty() {
            causes.push(Cause::required(format!("{at}.name"), ""));
        } else {
            causes.extend(invalid_each(&format!("{at}.name"), &variable.name, format::env_name(&variable.name)));
        }
        causes.extend(value_from(variable, &format!("{at}.valueFrom")));
        if let Some(file) = variable.value_from.as_ref().and_then(|source| source.file_key_ref.as_ref()) {
            causes.extend(file_key_ref(file, &format!("{at}.valueFrom.fileKeyRef"), spec));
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

fn value_from(variable: &EnvVar, path: &str) -> Vec<Cause> {
    let Some(source) = &variable.value_from else {
        return Vec::new();
    };
    let mut causes = sources(source, path);
    let given = [
        source.field_ref.is_some(),
        source.resource_field_ref.is_some(),
        source.config_map_key_ref.is_some(),
        source.secret_key_ref.is_some(),
        source.file_key_ref.is_some(),
    ];
    let count = given.iter().filter(|given| **given).count();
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

fn file_key_ref(file: &FileKeySelector, path: &str, spec: &PodSpec) -> Vec<Cause> {
    let (key, volume, place) = (format!("{path}.key"), format!("{path}.volumeName"), format!("{path}.path"));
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
        causes.push(Cause::required(place, ""));
    } else {
        causes.extend(no_parent(&file.path, &place));
    }
    causes
}

/// A field of the pod; `known` are those that may be named here.
pub fn field_ref(field: &ObjectFieldSelector, path: &str, known: &[&str]) -> Vec<Cause> {
    let at = format!("{path}.fieldPath");
    let subscript = ["metadata.labels['", "metadata.annotations['"]
        .iter()
        .any(|start| field.field_path.strip_prefix(start).is_some_and(|rest| rest.ends_with("']")));
    if field.field_path.is_empty() {
        vec![Cause::required(at, "")]
    } else if !subscript && !known.contains(&field.field_path.as_str()) {
        vec![Cause::not_supported(at, &field.field_path, known)]
    } else {
        Vec::new()
    }
}

/// What a container may use or asks for, in units of `divisor`.
pub fn resource_ref(field: &ResourceFieldSelector, path: &str) -> Vec<Cause> {
    let at = format!("{path}.resource");
    let resource = field.resource.as_str();
    let huge = ["limits.hugepages-", "requests.hugepages-"].iter().any(|start| resource.starts_with(start));
    if resource.is_empty() {
        return vec![Cause::required(at, "")];
    }
    if !huge && !RESOURCES.contains(&resource) {
        return vec![Cause::not_supported(at, resource, RESOURCES)];
    }
    let (units, of) = match resource.split_once('.') {
        Some((_, "cpu")) => (CPUS, "cpu"),
        Some((_, "memory")) => (BYTES, "memory"),
        Some((_, "ephemeral-storage")) => (BYTES, "local ephemeral storage"),
        _ => (BYTES, "hugepages"),
    };
    let divisor = field.divisor.as_ref().map_or("0", |divisor| divisor.0.as_str());
    if matches!(divisor, "" | "0") || units.contains(&divisor) {
        return Vec::new();
    }
    let listed = if of == "cpu" { "1m and 1".to_owned() } else { units.join(", ") };
    let detail = format!("only divisor's values {listed} are supported with the {of} resource");
    vec![Cause::invalid(format!("{path}.divisor"), resource, detail)]
}

fn sources(source: &EnvVarSource, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    causes.extend(source.field_ref.iter().flat_map(|found| field_ref(found, &format!("{path}.fieldRef"), FIELDS)));
    let resource = source.resource_field_ref.iter();
    causes.extend(resource.flat_map(|found| resource_ref(found, &format!("{path}.resourceFieldRef"))));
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
