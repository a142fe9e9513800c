//! A container's environment: `envFrom`, `env`, service variables, in the kubelet's order.
//!
//! Mirrors Kubernetes' `pkg/kubelet/kubelet_pods.go`.

use super::error::{InvalidSpec, MissingReference, SpecError};
use super::links::linkable_services;
use super::{EnvFiles, service_links};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Container, EnvVarSource, Pod};
use raftsman_node_objects::cache::{ObjectCache, is_tenant_pod};
use raftsman_node_objects::pod::{Containers, DownwardInfo, MAX_ARG_BYTES, expand, field, resource_field};
use std::collections::{BTreeMap, HashMap};

/// The containers of a tenant's pod divide this, because the node keeps the variables and arguments of each.
const TENANT_POD_BYTES: usize = 2 << 20;
/// Charged for a variable besides its name and value.
const VARIABLE_BYTES: usize = 32;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Environment {
    /// Unique names with their values, in order of first definition.
    pub variables: Vec<(String, String)>,
    /// Keys skipped as invalid variable names: (`ConfigMap ns/name`, keys).
    pub skipped: Vec<(String, Vec<String>)>,
    /// The position of each name in `variables`.
    index: HashMap<String, usize>,
    tenant_limit: Option<usize>,
    /// Includes variables that were skipped or overridden. Service links count only for a tenant.
    used_bytes: usize,
}

impl Environment {
    pub fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(*self.index.get(name)?).map(|(_, value)| value.as_str())
    }

    /// Bytes left of the limit on arguments and environment.
    pub fn remaining_bytes(&self) -> usize {
        self.limit().saturating_sub(self.used_bytes)
    }

    fn limit(&self) -> usize {
        self.tenant_limit.unwrap_or(MAX_ARG_BYTES)
    }

    /// A small pod can name a large value thousands of times.
    fn charge(&mut self, name: &str, value: &str) -> Result<(), SpecError> {
        self.used_bytes += VARIABLE_BYTES + name.len() + value.len();

        let limit = self.limit();
        if self.used_bytes > limit {
            return Err(InvalidSpec::EnvironmentTooLarge { limit }.into());
        }
        Ok(())
    }

    fn set(&mut self, name: &str, value: String) {
        match self.index.get(name).and_then(|at| self.variables.get_mut(*at)) {
            Some(existing) => existing.1 = value,
            None => {
                self.index.insert(name.to_owned(), self.variables.len());
                self.variables.push((name.to_owned(), value));
            }
        }
    }
}

/// Relaxed validation: any printable ASCII except `=`.
fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| (0x20..0x7f).contains(&byte) && byte != b'=')
}

/// Builds a container's environment.
///
/// # Errors
///
/// A required ConfigMap, Secret, file or key is missing, a field path is unsupported, or the result is too large.
pub fn environment(
    pod: &Pod,
    container: &Container,
    cache: &ObjectCache,
    files: &EnvFiles,
    info: &DownwardInfo,
) -> Result<Environment, SpecError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let links = service_links(pod, linkable_services(cache, namespace));
    let mut linked: HashMap<&str, &str> = HashMap::new();
    for (name, value) in &links {
        linked.entry(name).or_insert(value);
    }

    let tenant_limit = is_tenant_pod(pod, cache).then(|| TENANT_POD_BYTES / Containers::iter(pod).count().max(1));
    let mut env = Environment { tenant_limit, ..Environment::default() };
    for source in container.env_from.iter().flatten() {
        let prefix = source.prefix.as_deref().unwrap_or_default();
        let (source_name, data) = if let Some(map) = &source.config_map_ref {
            let data = cache.config_map(namespace, &map.name).map(|map| map.data.clone().unwrap_or_default());
            (check_source("ConfigMap", namespace, &map.name, map.optional, data.is_none())?, data)
        } else if let Some(secret) = &source.secret_ref {
            let data = cache.secret(namespace, &secret.name).map(|secret| decode_secret_data(secret.data.as_ref()));
            (check_source("Secret", namespace, &secret.name, secret.optional, data.is_none())?, data)
        } else {
            continue;
        };

        let mut skipped = Vec::new();
        for (key, value) in data.unwrap_or_default() {
            let name = format!("{prefix}{key}");
            env.charge(&name, &value)?;
            if is_valid_name(&name) { env.set(&name, value) } else { skipped.push(name) }
        }
        if !skipped.is_empty() {
            env.skipped.push((source_name, skipped));
        }
    }

    for variable in container.env.iter().flatten() {
        let value = match (&variable.value, &variable.value_from) {
            (Some(value), _) if !value.is_empty() => {
                let lookup = |name: &str| env.get(name).or_else(|| linked.get(name).copied()).map(str::to_owned);
                let value = expand(value, env.remaining_bytes(), lookup);
                let value = value.map_err(|source| InvalidSpec::Variable { name: variable.name.clone(), source })?;
                Some(value)
            }
            (_, Some(EnvVarSource { file_key_ref: Some(selector), .. })) => files.value(selector)?,
            (_, Some(source)) => value_from(pod, container, source, cache, info)?,
            _ => Some(String::new()),
        };

        if let Some(value) = value {
            env.charge(&variable.name, &value)?;
            env.set(&variable.name, value);
        }
    }

    for (name, value) in &links {
        if env.get(name).is_none() {
            if let Some(limit) = tenant_limit {
                env.charge(name, value).map_err(|_| InvalidSpec::ServiceLinksTooLarge { limit })?;
            }
            env.set(name, value.clone());
        }
    }

    Ok(env)
}

/// Returns the source's name for messages, or an error if it is required and missing.
fn check_source(
    kind: &'static str,
    namespace: &str,
    name: &str,
    optional: Option<bool>,
    absent: bool,
) -> Result<String, SpecError> {
    if absent && !optional.unwrap_or(false) {
        return Err(MissingReference::Object { kind, name: name.to_owned() }.into());
    }
    Ok(format!("{kind} {namespace}/{name}"))
}

fn decode_secret_data(data: Option<&BTreeMap<String, ByteString>>) -> BTreeMap<String, String> {
    let pairs = data.into_iter().flatten();
    pairs.map(|(key, value)| (key.clone(), String::from_utf8_lossy(&value.0).into_owned())).collect()
}

/// Resolves `valueFrom`. Returns `None` if the source is optional and missing.
fn value_from(
    pod: &Pod,
    container: &Container,
    source: &EnvVarSource,
    cache: &ObjectCache,
    info: &DownwardInfo,
) -> Result<Option<String>, SpecError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();

    if let Some(selector) = &source.field_ref {
        return Ok(Some(field(pod, &selector.field_path, info)?));
    }
    if let Some(selector) = &source.resource_field_ref {
        return Ok(Some(resource_field(pod, Some(container), selector, info)?));
    }

    let (kind, name, key, optional, data) = if let Some(key) = &source.config_map_key_ref {
        let data = cache.config_map(namespace, &key.name).map(|map| map.data.clone().unwrap_or_default());
        ("ConfigMap", &key.name, &key.key, key.optional, data)
    } else if let Some(key) = &source.secret_key_ref {
        let data = cache.secret(namespace, &key.name).map(|secret| decode_secret_data(secret.data.as_ref()));
        ("Secret", &key.name, &key.key, key.optional, data)
    } else {
        return Err(InvalidSpec::ValueFrom.into());
    };

    let optional = optional.unwrap_or(false);
    match data {
        None if optional => Ok(None),
        None => Err(MissingReference::Object { kind, name: name.to_owned() }.into()),
        Some(mut data) => match data.remove(key) {
            Some(value) => Ok(Some(value)),
            None if optional => Ok(None),
            None => Err(MissingReference::Key {
                kind,
                namespace: namespace.to_owned(),
                name: name.clone(),
                key: key.clone(),
            }
            .into()),
        },
    }
}
