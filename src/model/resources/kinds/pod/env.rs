//! Validation of environment variables.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::container::PodContainer;
use super::downward_api::{validate_env_field, validate_env_resource};
use crate::kinds::check::{self, subdomain, text};
use crate::kinds::volume::validate_no_backsteps;
use k8s_openapi::api::core::v1::{Container, EnvFromSource, EnvVar, EnvVarSource, FileKeySelector, PodSpec, Volume};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use std::collections::HashMap;

const MORE_THAN_ONE: &str = "may not have more than one field specified at a time";

pub fn validate(container: &Container, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (index, variable) in container.env.iter().flatten().enumerate() {
        causes.extend(validate_name(&variable.name, &format!("{path}.env[{index}].name")));

        if let Some(source) = &variable.value_from {
            let at = format!("{path}.env[{index}].valueFrom");
            causes.extend(validate_sources(source, &at));
            causes.extend(validate_source_count(variable, source, &at));
        }
    }

    for (index, source) in container.env_from.iter().flatten().enumerate() {
        causes.extend(validate_env_from(source, &format!("{path}.envFrom[{index}]")));

        // Upstream reports these on the list.
        let detail = match (&source.config_map_ref, &source.secret_ref) {
            (None, None) => "must specify one of: `configMapRef` or `secretRef`",
            (Some(_), Some(_)) => MORE_THAN_ONE,
            _ => continue,
        };
        causes.push(Cause::invalid(format!("{path}.envFrom"), "", detail));
    }
    causes
}

fn validate_name(name: &str, path: &str) -> Vec<Cause> {
    if name.is_empty() {
        return vec![Cause::required(path, "")];
    }
    invalid_each(path, name, format::env_name(name))
}

fn validate_env_from(source: &EnvFromSource, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let prefix = text(&source.prefix);
    if !prefix.is_empty() {
        causes.extend(validate_name(prefix, &format!("{path}.prefix")));
    }

    let config_map = source.config_map_ref.as_ref().map(|reference| ("configMapRef", &reference.name));
    let secret = source.secret_ref.as_ref().map(|reference| ("secretRef", &reference.name));
    for (field, name) in config_map.into_iter().chain(secret) {
        // Upstream checks these names as prefixes, which may end with a dash.
        let name =
            name.strip_suffix('-').filter(|stem| !stem.is_empty()).map_or(name.clone(), |stem| format!("{stem}a"));
        causes.extend(subdomain(&format!("{path}.{field}.name"), &name));
    }
    causes
}

fn validate_sources(source: &EnvVarSource, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if let Some(field) = &source.field_ref {
        causes.extend(validate_env_field(field, &format!("{path}.fieldRef")));
    }
    if let Some(resource) = &source.resource_field_ref {
        causes.extend(validate_env_resource(resource, &format!("{path}.resourceFieldRef")));
    }
    if let Some(selector) = &source.config_map_key_ref {
        causes.extend(validate_key_ref(&selector.name, &selector.key, &format!("{path}.configMapKeyRef")));
    }
    if let Some(selector) = &source.secret_key_ref {
        causes.extend(validate_key_ref(&selector.name, &selector.key, &format!("{path}.secretKeyRef")));
    }
    if let Some(selector) = &source.file_key_ref {
        causes.extend(validate_file_key_ref(selector, &format!("{path}.fileKeyRef")));
    }

    causes
}

fn validate_source_count(variable: &EnvVar, source: &EnvVarSource, path: &str) -> Option<Cause> {
    let is_set = [
        source.field_ref.is_some(),
        source.resource_field_ref.is_some(),
        source.config_map_key_ref.is_some(),
        source.secret_key_ref.is_some(),
        source.file_key_ref.is_some(),
    ];

    let detail = match is_set.into_iter().filter(|is_set| *is_set).count() {
        0 => "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`",
        _ if !text(&variable.value).is_empty() => "may not be specified when `value` is not empty",
        1 => return None,
        _ => MORE_THAN_ONE,
    };
    Some(Cause::invalid(path, "", detail))
}

fn validate_key_ref(name: &str, key: &str, path: &str) -> Vec<Cause> {
    let mut causes = subdomain(&format!("{path}.name"), name);

    let at = format!("{path}.key");
    if key.is_empty() {
        causes.push(Cause::required(at, ""));
    } else {
        causes.extend(invalid_each(&at, key, format::config_key(key)));
    }
    causes
}

fn validate_file_key_ref(selector: &FileKeySelector, path: &str) -> Vec<Cause> {
    let mut causes = validate_name(&selector.key, &format!("{path}.key"));
    causes.extend(check::label(&format!("{path}.volumeName"), &selector.volume_name));

    let at = format!("{path}.path");
    causes.extend(check::required(&at, &selector.path));
    causes.extend(validate_no_backsteps(&selector.path, &at));
    causes
}

/// Checks that each `fileKeyRef` names an `emptyDir` volume.
pub fn validate_file_volumes(containers: &[PodContainer<'_>], spec: &PodSpec) -> Vec<Cause> {
    let volumes: HashMap<&str, &Volume> =
        spec.volumes.iter().flatten().map(|volume| (volume.name.as_str(), volume)).collect();

    let mut causes = Vec::new();
    for PodContainer { container, path, .. } in containers {
        for (index, variable) in container.env.iter().flatten().enumerate() {
            let Some(selector) = variable.value_from.as_ref().and_then(|source| source.file_key_ref.as_ref()) else {
                continue;
            };

            let at = format!("{path}.env[{index}].valueFrom.fileKeyRef.volumeName");
            let name = selector.volume_name.as_str();
            match volumes.get(name) {
                None => causes.push(Cause::not_found(at, name)),
                Some(volume) if volume.empty_dir.is_none() => {
                    causes.push(Cause::invalid(at, name, "referenced volume must be of type emptyDir"));
                }
                Some(_) => {}
            }
        }
    }
    causes
}
